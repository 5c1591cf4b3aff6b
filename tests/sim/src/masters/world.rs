//! The simulated group of masters and its event loop.

use std::collections::BTreeMap;
use std::fmt::Arguments;

use mezzo_replicated_log::LogError;
use mezzo_replicated_log::simulation::{Effect, Emit, Node, Recipient};
use tempfile::TempDir;

use super::clients::{Clients, Request};
use super::disk::{Disk, Disks};
use super::faults::Faults;
use super::member::Member;
use super::monitor::Monitor;
use super::network::Network;
use super::process::{Exit, Process};
use crate::queue::Queue;
use crate::rng::Rng;
use crate::trace::Trace;
use crate::world::MS;

/// Number of clients.
pub(crate) const CLIENTS: u64 = 3;

/// A scheduled event. An `incarnation` field holds the number of times that the member's process
/// had started when the event was scheduled. The event is dropped if the process has restarted
/// since.
#[derive(Debug)]
pub(crate) enum SimEvent {
    Start {
        member: u64,
    },
    Tick {
        member: u64,
        incarnation: u64,
    },
    Consume {
        member: u64,
        incarnation: u64,
    },
    Message {
        from: u64,
        to: u64,
        message: Vec<u8>,
    },
    /// The next frame of a snapshot arrives.
    Frame {
        transfer: u64,
    },
    SnapshotSent {
        recipient: Recipient,
        is_complete: bool,
    },
    /// Tells `member` that its message to `peer` was not delivered, because `peer` is down.
    Unreachable {
        member: u64,
        peer: u64,
    },
    /// Tells `member` that its connection to `peer` broke and cannot be reopened.
    ConnectionLost {
        member: u64,
        peer: u64,
    },
    ClientRequest {
        member: u64,
        incarnation: u64,
        token: u64,
        request: Request,
    },
    ClientTick,
    Fault,
    /// The disk is not full any more.
    DiskSpaceFreed {
        member: u64,
    },
    Heal {
        cuts: Vec<(u64, u64)>,
    },
}

impl SimEvent {
    /// Returns the member whose process handles this event.
    fn actor(&self) -> Option<u64> {
        match self {
            SimEvent::Tick { member, .. }
            | SimEvent::Consume { member, .. }
            | SimEvent::Message { to: member, .. }
            | SimEvent::Unreachable { member, .. }
            | SimEvent::ConnectionLost { member, .. }
            | SimEvent::ClientRequest { member, .. } => Some(*member),
            SimEvent::SnapshotSent { recipient, .. } => Some(recipient.from),
            _ => None,
        }
    }
}

/// The complete state of a simulation of a group of masters with the real replicated log (tier 2).
pub(crate) struct World {
    pub(crate) now_ns: u64,
    pub(crate) queue: Queue<SimEvent>,
    pub(crate) members: BTreeMap<u64, Member>,
    pub(crate) network: Network,
    pub(crate) clients: Clients,
    /// Time at which clients stop sending requests.
    pub(crate) clients_until_ns: u64,
    pub(crate) faults: Faults,
    pub(crate) monitor: Monitor,
    pub(crate) trace: Trace,
    pub(crate) rng: Rng,
    pub(crate) disks: Disks,
    /// Total size, in bytes, of the recent entries that each member keeps when it compacts its log.
    pub(crate) retain_bytes: u64,
    /// Temporary directory for the members' real files: incoming snapshots and, with `Disks::Real`,
    /// the RocksDB stores.
    dir: TempDir,
}

impl World {
    pub(crate) fn new(seed: u64, steps: u64, keep_trace: bool, disks: Disks) -> Self {
        let mut rng = Rng::new(seed, 2);
        let count = [1, 3, 3, 3, 5][rng.below(5) as usize];
        let mut world = Self::empty(rng, steps, keep_trace, disks);
        // Choose how much of the log survives compaction: a few entries, a few dozen entries, or
        // all entries.
        world.retain_bytes = [200, 1_500, 1 << 20][world.rng.below(3) as usize];
        world.add_founders(count);

        for _ in 0..CLIENTS {
            world.queue.push(0, SimEvent::ClientTick);
        }
        world.queue.push(1_000 * MS, SimEvent::Fault);
        world
    }

    /// Creates a world without masters or scheduled events.
    pub(crate) fn empty(mut rng: Rng, steps: u64, keep_trace: bool, disks: Disks) -> Self {
        Self {
            now_ns: 0,
            queue: Queue::default(),
            members: BTreeMap::new(),
            network: Network::new(rng.fork(1)),
            clients: Clients::new(rng.fork(2)),
            clients_until_ns: u64::MAX,
            faults: Faults::new(rng.fork(3), steps, disks),
            monitor: Monitor::default(),
            trace: Trace::new(keep_trace),
            disks,
            retain_bytes: 0,
            dir: TempDir::new_in("/dev/shm")
                .or_else(|_| TempDir::new())
                .expect("a temporary directory should be created"),
            rng,
        }
    }

    /// Adds the initial members of the group.
    pub(crate) fn add_founders(&mut self, count: u64) {
        let founders = Vec::from_iter(1..=count);
        for id in &founders {
            self.add(*id, &founders);
        }
    }

    /// Adds a master with an empty disk.
    pub(crate) fn add(&mut self, id: u64, founders: &[u64]) {
        let disk = Disk::new(self.disks, self.dir.path());
        let member = Member::new(id, founders, self.retain_bytes, disk, &mut self.rng);
        self.members.insert(id, member);
        let delay = self.rng.skewed(MS, 200 * MS);
        self.queue.push(self.now_ns + delay, SimEvent::Start { member: id });
    }

    pub(crate) fn note(&mut self, message: Arguments<'_>) {
        self.trace.push_line(self.now_ns, message);
    }

    /// Handles the next event. Returns false if the queue is empty or an invariant has failed.
    pub(crate) fn step(&mut self) -> bool {
        let Some((at, sim_event)) = self.queue.pop() else { return false };
        self.now_ns = at;
        let actor = sim_event.actor().and_then(|id| self.members.get(&id));
        match actor.filter(|member| member.stalled_until > at) {
            Some(member) => self.queue.push(member.stalled_until, sim_event),
            None => self.handle(sim_event),
        }
        self.monitor.failure().is_none()
    }

    fn handle(&mut self, sim_event: SimEvent) {
        match sim_event {
            SimEvent::Start { member } => self.start(member),
            SimEvent::Tick { member, incarnation } => {
                if let Some(running) = self.running_member(member, incarnation) {
                    let tick_ns = running.tick_ns;
                    self.queue.push(self.now_ns + tick_ns, SimEvent::Tick { member, incarnation });
                    self.act(member, |node, _| node.tick());
                }
            }
            SimEvent::Consume { member, incarnation } => self.consume(member, incarnation),
            SimEvent::Message { from, to, message } => self.deliver_message(from, to, &message),
            SimEvent::Frame { transfer } => self.deliver_frame(transfer),
            SimEvent::SnapshotSent { recipient, is_complete } => {
                self.act(recipient.from, |node, _| {
                    node.state_sent(recipient, is_complete);
                    Ok(())
                });
            }
            SimEvent::Unreachable { member, peer } => self.act(member, |node, _| {
                node.unreachable(peer);
                Ok(())
            }),
            SimEvent::ConnectionLost { member, peer } => self.act(member, |node, _| {
                if node.leader() == Some(peer) {
                    let ticks = node.random_ticks(3);
                    node.forget_leader(ticks);
                }
                Ok(())
            }),
            SimEvent::ClientRequest { member, incarnation, token, request } => {
                if self.running_member(member, incarnation).is_some() {
                    self.deliver_request(member, token, request);
                }
            }
            SimEvent::ClientTick => self.send_client_request(),
            SimEvent::Fault => self.inject_fault(),
            SimEvent::DiskSpaceFreed { member } => {
                if let Some(disk) = self.members[&member].disk.simulated() {
                    disk.set_full(false);
                }
            }
            SimEvent::Heal { cuts } => self.network.heal(&cuts),
        }
    }

    fn running_member(&self, id: u64, incarnation: u64) -> Option<&Member> {
        self.members
            .get(&id)
            .filter(|member| member.process.is_some() && member.incarnation == incarnation)
    }

    pub(crate) fn alive(&self) -> Vec<u64> {
        let alive = self.members.values().filter(|member| member.process.is_some());
        alive.map(|member| member.id).collect()
    }

    /// Returns the ids of all running members that believe they are the leader. A deposed leader
    /// may be among them.
    pub(crate) fn leaders(&self) -> Vec<u64> {
        let is_leader = |member: &&Member| {
            member.process.as_ref().is_some_and(|process| process.node.is_leader())
        };
        self.members.values().filter(is_leader).map(|member| member.id).collect()
    }

    pub(crate) fn start(&mut self, id: u64) {
        let Some(member) = self.members.get_mut(&id).filter(|member| member.process.is_none())
        else {
            return;
        };

        let store = member.disk.open();
        let process = match Process::start(store, &member.config, &mut self.monitor) {
            Ok(process) => process,
            Err(error) => {
                self.monitor.fail("restart-succeeds", format!("member {id} cannot start: {error}"));
                return;
            }
        };

        member.process = Some(process);
        member.incarnation += 1;
        let incarnation = member.incarnation;
        let tick_ns = member.tick_ns;
        self.note(format_args!("{id} starts"));
        self.queue.push(self.now_ns + tick_ns, SimEvent::Tick { member: id, incarnation });

        // Start the raft node as a real master does: a single master campaigns at once, and a
        // member of a larger group campaigns after a few ticks unless it hears from a leader.
        self.act(id, |node, emit| {
            node.drive(emit)?;
            if node.is_alone() {
                return node.campaign();
            }
            let ticks = node.random_ticks(3);
            node.forget_leader(ticks);
            Ok(())
        });
    }

    /// Applies `action` to a node and sends the resulting messages.
    pub(crate) fn act(
        &mut self,
        id: u64,
        action: impl FnOnce(&mut Node, Emit<'_>) -> Result<(), LogError>,
    ) {
        let Some(member) = self.members.get_mut(&id) else { return };
        let Some(process) = &mut member.process else { return };

        let mut effects = Vec::new();
        let was_behind = process.is_behind();
        let result = process.act(self.rng.chance(50), &mut self.monitor, &mut effects, action);
        if let Some(term) = process.node.leader_term() {
            self.monitor.record_leader(id, term);
        }

        if process.is_behind() && !was_behind {
            let delay = self.rng.skewed(MS / 100, 50 * MS);
            let incarnation = member.incarnation;
            self.queue.push(self.now_ns + delay, SimEvent::Consume { member: id, incarnation });
        }
        for effect in effects {
            match effect {
                Effect::Send { to, message } => self.send(id, to, message),
                Effect::SendState(recipient) => self.send_state(recipient),
                Effect::Event(_) => {}
            }
        }

        self.deliver_answers(id);
        self.handle_exit(id, result);
    }

    fn consume(&mut self, id: u64, incarnation: u64) {
        if self.running_member(id, incarnation).is_none() {
            return;
        }
        let limit = self.rng.between(1, 16) as usize;
        let Some(process) = self.members.get_mut(&id).and_then(|member| member.process.as_mut())
        else {
            return;
        };

        let result = process.consume(limit, &mut self.monitor);
        if process.is_behind() {
            let delay = self.rng.skewed(MS / 100, 20 * MS);
            self.queue.push(self.now_ns + delay, SimEvent::Consume { member: id, incarnation });
        }

        self.deliver_answers(id);
        self.handle_exit(id, result);
    }

    /// Handles the exit of member `id`: cleans up and schedules a restart. Does nothing if `result`
    /// is `Ok`, which means that the process still runs.
    pub(crate) fn handle_exit(&mut self, id: u64, result: Result<(), Exit>) {
        let Err(exit) = result else { return };
        let Some(member) = self.members.get(&id) else { return };
        let has_failed = member.disk.simulated().is_some_and(|disk| disk.has_failed());
        match exit {
            Exit::Crashed => {
                let loses_power = member.crash_loses_power;
                self.note(format_args!("member {id} crashes during an operation"));
                self.kill(id, loses_power);
            }
            Exit::Failed(_) if has_failed => {
                self.note(format_args!("member {id} exits because its disk fails"));
                self.kill(id, false);
            }
            Exit::Failed(reason) => self
                .monitor
                .fail("no-unexpected-exit", format!("member {id} exited unexpectedly: {reason}")),
        }

        self.restart_later(id);
    }

    pub(crate) fn restart_later(&mut self, id: u64) {
        // The restart may come while old messages are still in flight, or much later.
        let delay = self.rng.skewed(MS, 20_000 * MS);
        self.queue.push(self.now_ns + delay, SimEvent::Start { member: id });
    }

    /// Kills a process. If `loses_power` is set, its machine also loses power, and unsynced writes
    /// may be lost.
    pub(crate) fn kill(&mut self, id: u64, loses_power: bool) {
        let Some(member) = self.members.get_mut(&id) else { return };
        if member.process.take().is_none() && !loses_power {
            return;
        }

        member.stalled_until = 0;
        let mut kept = 0;
        if let Some(disk) = member.disk.simulated() {
            disk.die_after(None);
            if loses_power {
                kept = self.rng.below(2) * self.rng.below(disk.unsynced() as u64 + 1);
                disk.lose_power(kept as usize);
            }
        }

        let cause = if loses_power { "loses its power" } else { "dies" };
        self.note(format_args!("member {id} {cause}, {kept} unsynced writes are kept"));
        self.clients.record_death(id);
        for other in self.alive() {
            let delay = self.rng.skewed(MS / 10, 100 * MS);
            self.queue
                .push(self.now_ns + delay, SimEvent::ConnectionLost { member: other, peer: id });
        }
    }
}
