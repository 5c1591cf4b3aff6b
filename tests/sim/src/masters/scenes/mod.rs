//! Scenes: a group of masters to which only happens what a test asks for. They play what chance seldom does, and end a process
//! at steps that chance cannot name. The invariants hold here as in every run.

mod deaths;
mod elections;
mod members;
mod states;

use mezzo_master_core::NEWEST_FORMAT;
use mezzo_replicated_log::Status;

use super::disk::Disks;
use super::member::Member;
use super::process::Process;
use super::run::settle;
use super::world::{CLIENTS, Happening, World};
use crate::registry::store::RegistryStore;
use crate::rng::Rng;
use crate::world::MS;

/// How long clients work before a scene is at rest.
const CLIENTS_WORK_NS: u64 = 300 * MS;

/// Virtual time in which everything that a scene waits for must have come.
const PATIENCE_NS: u64 = 60_000 * MS;

impl World {
    /// A group of `count` masters at rest, with good clocks and a good network. Each keeps entries of `retain_bytes`.
    fn scene(count: u64, retain_bytes: u64, disks: Disks) -> Self {
        let mut world = World::empty(Rng::new(11, 2), 0, true, disks);
        world.retain_bytes = retain_bytes;
        world.found(count);
        world.settle();
        world
    }

    /// Ends all faults, has clients work for a moment and waits until all members have the same.
    fn settle(&mut self) {
        self.heal();
        self.clients_until_ns = self.now_ns + CLIENTS_WORK_NS;
        (0..CLIENTS).for_each(|_| self.queue.push(self.now_ns, Happening::Client));
        settle(self);
        self.check("all members have the same");
        self.clients.judge().unwrap_or_else(|violation| panic!("{violation}"));
    }

    fn check(&self, expected: &str) {
        if let Some(failure) = self.watch.failure() {
            let story = Vec::from_iter(self.trace.tail()).join("\n");
            panic!("{story}\n{expected}: `{}` is broken: {}", failure.name, failure.detail);
        }
    }

    /// Goes on until `done`.
    fn run_until(&mut self, expected: &str, done: impl Fn(&World) -> bool) {
        let end = self.now_ns + PATIENCE_NS;
        while !done(self) {
            self.step();
            self.check(expected);
            let story = || Vec::from_iter(self.trace.tail()).join("\n");
            assert!(self.now_ns < end, "{}\nnever: {expected}", story());
        }
    }

    fn run_for(&mut self, time_ns: u64) {
        let end = self.now_ns + time_ns;
        self.run_until("time passes", |world| world.now_ns >= end);
    }

    fn process(&self, id: u64) -> &Process {
        self.members[&id].process.as_ref().unwrap_or_else(|| panic!("{id} lives"))
    }

    fn status(&self, id: u64) -> Status {
        self.process(id).node.status()
    }

    /// The only member that counts itself the leader.
    fn leader(&self) -> u64 {
        let [leader] = self.leaders()[..] else { panic!("one leads, not {:?}", self.leaders()) };
        leader
    }

    /// Has a client write something at `id`; returns its token.
    fn write(&mut self, id: u64) -> u64 {
        let (token, wish) = self.clients.write(id, 0);
        self.ask(id, token, wish);
        token
    }

    /// Has a client read something at `id`; returns its token.
    fn read(&mut self, id: u64) -> u64 {
        let (token, wish) = self.clients.read(id, 0);
        self.ask(id, token, wish);
        token
    }

    /// Writes ten entries, one after the other, at the member that leads.
    fn write_ten(&mut self) {
        for _ in 0..10 {
            self.run_until("a master leads", |world| world.leaders().len() == 1);
            self.write(self.leader());
            self.run_until("a client is answered", |world| world.clients.unanswered().is_none());
        }
    }

    fn hand_over(&mut self, from: u64, to: u64) {
        self.act(from, |node, _| {
            node.transfer_leader(to).expect("a voter that is heard of");
            Ok(())
        });
        self.run_until("the lead is handed over", |world| {
            world.leaders() == [to] && world.status(to).leading.is_some()
        });
    }

    /// Nothing reaches `id`, and nothing from it reaches anybody.
    fn isolate(&mut self, id: u64) {
        let others = Vec::from_iter(self.members.keys().copied());
        let cuts = others.into_iter().flat_map(|other| [(id, other), (other, id)]);
        self.network.cut(&Vec::from_iter(cuts));
    }

    /// Has `id` campaign after so many ticks unless it hears of a leader.
    fn forget_leader(&mut self, id: u64, ticks: usize) {
        self.act(id, |node, _| {
            node.forget_leader(ticks);
            Ok(())
        });
    }

    /// Has `ticks` of a good clock pass.
    fn run_ticks(&mut self, ticks: u64) {
        self.run_for(ticks * Member::TICK_NS);
    }

    /// Three members, of which the third is dead and has missed more than the others keep.
    fn with_one_behind(disks: Disks) -> Self {
        let mut world = World::scene(3, 100, disks);
        world.kill(3, false);
        world.write_ten();
        assert!(!world.has_caught_up(3));
        world
    }

    /// The last entry that the consumer of a dead member has applied.
    fn applied_at_rest(&self, id: u64) -> u64 {
        let store = RegistryStore::of(self.members[&id].disk.open(), NEWEST_FORMAT);
        store.load().expect("a registry that can be read").1
    }

    /// Whether `id` has all entries that the leader has dropped. A member that lacked some was given the state.
    fn has_caught_up(&self, id: u64) -> bool {
        let process = self.members[&id].process.as_ref();
        let last = process.map_or(0, |process| process.node.status().last_index);
        last + 1 >= self.status(self.leader()).first_index
    }
}
