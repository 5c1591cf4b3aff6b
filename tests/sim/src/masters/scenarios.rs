//! Scripted scenarios for a group of masters, without random faults. They cover sequences of events
//! that random runs rarely reach, and crashes at specific fault points. The invariants are checked
//! as in every run.
//!
//! `World::scenario` creates a group with a stable leader, `run_until` waits for a condition, and
//! `settle` clears all faults and waits until the masters agree. Run the scenarios with `cargo test
//! -p mezzo-tests-sim scenarios`.

mod crashes;
mod elections;
mod members;
mod snapshots;

use mezzo_master_core::NEWEST_FORMAT;
use mezzo_replicated_log::Status;

use super::disk::Disks;
use super::member::Member;
use super::process::Process;
use super::run::settle;
use super::world::{CLIENTS, SimEvent, World};
use crate::registry::store::RegistryStore;
use crate::rng::Rng;
use crate::world::MS;

/// Time for which clients keep sending requests after a scenario's faults have ended.
const CLIENTS_CONTINUE_NS: u64 = 300 * MS;

/// Timeout for each wait in a scenario, in virtual time.
const TIMEOUT_NS: u64 = 60_000 * MS;

impl World {
    /// Returns a converged group of `count` masters with accurate clocks and a reliable network.
    /// Each log retains `retain_bytes` of entries.
    fn scenario(count: u64, retain_bytes: u64, disks: Disks) -> Self {
        let mut world = World::empty(Rng::new(11, 2), 0, true, disks);
        world.retain_bytes = retain_bytes;
        world.add_founders(count);
        world.settle();
        world
    }

    /// Ends all faults, runs the clients briefly and waits until all members have the same state.
    fn settle(&mut self) {
        self.heal();
        self.clients_until_ns = self.now_ns + CLIENTS_CONTINUE_NS;
        for _ in 0..CLIENTS {
            self.queue.push(self.now_ns, SimEvent::ClientTick);
        }

        settle(self);
        self.check("all members have the same state");
        self.clients.check_linearizable().unwrap_or_else(|violation| panic!("{violation}"));
    }

    fn check(&self, expected: &str) {
        if let Some(failure) = self.monitor.failure() {
            let trace_tail = Vec::from_iter(self.trace.tail()).join("\n");
            panic!(
                "{trace_tail}\nwhile expecting that {expected}: invariant `{}` is broken: {}",
                failure.name, failure.detail
            );
        }
    }

    /// Runs the simulation until `done` returns true.
    fn run_until(&mut self, expected: &str, done: impl Fn(&World) -> bool) {
        let end = self.now_ns + TIMEOUT_NS;
        while !done(self) {
            self.step();
            self.check(expected);
            let trace_tail = || Vec::from_iter(self.trace.tail()).join("\n");
            assert!(self.now_ns < end, "{}\nnever: {expected}", trace_tail());
        }
    }

    fn run_for(&mut self, time_ns: u64) {
        let end = self.now_ns + time_ns;
        self.run_until("time passes", |world| world.now_ns >= end);
    }

    fn process(&self, id: u64) -> &Process {
        self.members[&id]
            .process
            .as_ref()
            .unwrap_or_else(|| panic!("member {id} should be running"))
    }

    fn status(&self, id: u64) -> Status {
        self.process(id).node.status()
    }

    /// Returns the only member that considers itself leader.
    fn leader(&self) -> u64 {
        let [leader] = self.leaders()[..] else {
            panic!("expected exactly one leader, found {:?}", self.leaders())
        };
        leader
    }

    /// Sends a write to member `id` and returns the request id (token).
    fn write(&mut self, id: u64) -> u64 {
        let (token, request) = self.clients.write(id, 0);
        self.deliver_request(id, token, request);
        token
    }

    /// Sends a read to member `id` and returns the request id (token).
    fn read(&mut self, id: u64) -> u64 {
        let (token, request) = self.clients.read(id, 0);
        self.deliver_request(id, token, request);
        token
    }

    /// Writes ten entries in sequence through the leader.
    fn write_ten(&mut self) {
        for _ in 0..10 {
            self.run_until("a master is leader", |world| world.leaders().len() == 1);
            self.write(self.leader());
            self.run_until("a client is answered", |world| world.clients.unanswered().is_none());
        }
    }

    fn hand_over(&mut self, from: u64, to: u64) {
        self.act(from, |node, _| {
            node.transfer_leader(to).expect("the target should be an active voter");
            Ok(())
        });
        self.run_until("the leadership is transferred", |world| {
            world.leaders() == [to] && world.status(to).leading.is_some()
        });
    }

    /// Drops all messages to and from `id`.
    fn isolate(&mut self, id: u64) {
        let others = Vec::from_iter(self.members.keys().copied());
        let cuts = others.into_iter().flat_map(|other| [(id, other), (other, id)]);
        self.network.cut(&Vec::from_iter(cuts));
    }

    /// Makes member `id` start an election after `ticks` raft ticks, unless it hears from a leader
    /// first.
    fn forget_leader(&mut self, id: u64, ticks: usize) {
        self.act(id, |node, _| {
            node.forget_leader(ticks);
            Ok(())
        });
    }

    /// Runs the simulation for `ticks` ticks of an accurate clock.
    fn run_ticks(&mut self, ticks: u64) {
        self.run_for(ticks * Member::TICK_NS);
    }

    /// Returns a group of three whose third member is down and has missed entries that are already
    /// compacted.
    fn with_one_behind(disks: Disks) -> Self {
        let mut world = World::scenario(3, 100, disks);
        world.kill(3, false);
        world.write_ten();
        assert!(!world.has_caught_up(3));
        world
    }

    /// Returns the index of the last applied entry, from the store of a member that is down.
    fn applied_on_disk(&self, id: u64) -> u64 {
        let store = RegistryStore::of(self.members[&id].disk.open(), NEWEST_FORMAT);
        store.load().expect("the registry should load").1
    }

    /// Returns true if member `id` no longer needs a snapshot: its log reaches at least to the last
    /// entry that the leader has compacted.
    fn has_caught_up(&self, id: u64) -> bool {
        let process = self.members[&id].process.as_ref();
        let last = process.map_or(0, |process| process.node.status().last_index);
        last + 1 >= self.status(self.leader()).first_index
    }
}
