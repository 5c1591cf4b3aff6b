//! A simulated master process: the real state machine (`master/core`), driven by a model of the
//! leader's event loop (`master/src/leader.rs`).

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use mezzo_master_allocator::HierarchicalAllocator;
use mezzo_master_core::{Config, Effect, Input, LinkId, Master, RateLimit, RequestId, StreamId};
use mezzo_proto::internal::v1::MasterToAgent;
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::Event;
use mezzo_types::{Now, Position};

use crate::apps::{HEARTBEAT_SILENCE, MasterParts, Observation, Report, SchedulerId, ShellEvent};
use crate::describe;
use crate::fact::Fact;
use crate::faults::master_disk_space;
use crate::network::{Client, Conn, ConnId, End};
use crate::outbox::{Destination, Outbox};
use crate::rng::Rng;
use crate::sampling::Sampling;
use crate::world::{EPOCH_NS, MS, SimEvent, World};

/// Duration of a probe of the failure detector.
const PROBE_NS: u64 = 200 * MS;

/// An outgoing message of the master's state machine.
#[derive(Debug)]
pub(crate) enum Outgoing {
    Event(Box<Event>),
    CloseStream,
    Agent(Box<MasterToAgent>),
    CloseLink,
    Reply,
    StateResponse(SchedulerId, ShellEvent),
}

/// One master process, from its start until it dies. A restart creates a new `MasterProcess`.
pub(crate) struct MasterProcess {
    pub(crate) core: Master,
    /// Only tier 3 runs these parts.
    parts: Option<Box<MasterParts>>,
    sampling: Sampling,
    pub(crate) term: u64,
    pub(crate) number: usize,
    outbox: Outbox<Outgoing>,
    /// Number of messages in the outbox.
    outbox_len: usize,
    in_flight: VecDeque<Position>,
    persisted: Position,
    started_ns: u64,
    wake_at_ns: Option<u64>,
    /// Ids of the framework and operator calls that the master has not answered yet.
    requests: BTreeSet<RequestId>,
    next_request: u64,
}

impl MasterProcess {
    fn now(&self, now_ns: u64) -> Now {
        let unix_ns = EPOCH_NS + i64::try_from(now_ns).unwrap_or(i64::MAX);
        Now { mono_ns: now_ns - self.started_ns, unix_ns }
    }
}

/// Returns a configuration with random timeouts, short enough to expire in a run of a few minutes.
pub(crate) fn config(rng: &mut Rng) -> Config {
    let info = v1::MasterInfo { id: "c".to_owned(), ..v1::MasterInfo::default() };
    let mut config = Config::new(info);
    config.agent_ping_timeout = Duration::from_millis(rng.between(500, 5_000));
    config.max_agent_ping_timeouts = rng.between(1, 4) as u32;
    config.agent_reregister_timeout = Duration::from_millis(rng.between(2_000, 60_000));
    config.agent_removal_rate_limit = if rng.chance(40) {
        let permits = rng.between(1, 3) as u32;
        let per = Duration::from_millis(rng.between(1_000, 20_000));
        Some(RateLimit { permits, per })
    } else {
        None
    };
    config.registry_gc_interval = Duration::from_millis(rng.between(2_000, 60_000));
    config
}

impl World {
    /// Starts a new leader from the log. The previous leader may still be running, unaware that it
    /// was deposed.
    pub(crate) fn start_master(&mut self) {
        let number = self.masters_started;
        self.masters_started += 1;
        let surviving = self.log.set_leader(number);
        for command in surviving {
            self.commit(&command);
        }

        let term = self.log.term;
        self.note(format_args!("master {number} leads in term {term}"));
        let registry = &self.log.registry;
        self.monitor.observe(&Fact::BecameLeader { master: number, term, registry });

        let allocator = Box::new(HierarchicalAllocator::new(self.allocator_config.clone()));
        let now = Now { mono_ns: 0, unix_ns: EPOCH_NS + self.now_ns as i64 };
        let core = Master::recover(self.master_config.clone(), term, registry, allocator, now);
        let parts = if self.shells.is_empty() {
            None
        } else {
            Some(Box::new(MasterParts::recover(now, registry, &core)))
        };
        let process = MasterProcess {
            core,
            parts,
            sampling: Sampling::default(),
            term,
            number,
            outbox: Outbox::default(),
            outbox_len: 0,
            in_flight: VecDeque::new(),
            persisted: Position(0),
            started_ns: self.now_ns,
            wake_at_ns: None,
            requests: BTreeSet::new(),
            next_request: 0,
        };

        self.leader = Some(number);
        self.settle_master(process);
        if self.master_disk_full {
            self.master_input(number, master_disk_space(true));
        }
    }

    /// Kills a master. Messages that it has already sent still arrive.
    pub(crate) fn kill_master(&mut self, number: usize) {
        if self.masters.remove(&number).is_none() {
            return;
        }
        self.note(format_args!("master {number} dies"));
        if self.leader == Some(number) {
            self.leader = None;
        }
        for conn in self.network.conns_of_master(number) {
            self.close(conn, End::Master);
        }
    }

    pub(crate) fn commit(&mut self, command: &mezzo_proto::storage::v1::Command) {
        self.log.apply(command);
        self.note(format_args!("log: {}", describe::command(command)));
        self.monitor.observe(&Fact::Committed { command, registry: &self.log.registry });
    }

    pub(crate) fn master_input(&mut self, number: usize, input: Input) {
        let Some(mut process) = self.masters.remove(&number) else { return };
        let now = process.now(self.now_ns);
        process.core.handle(now, input);
        self.settle_master(process);
    }

    /// Passes a call of a framework or an operator to a master.
    pub(crate) fn master_request(
        &mut self,
        number: usize,
        make_input: impl FnOnce(RequestId) -> Input,
    ) {
        let Some(process) = self.masters.get_mut(&number) else { return };
        process.next_request += 1;
        let request = RequestId(process.next_request);
        process.requests.insert(request);
        self.master_input(number, make_input(request));
    }

    pub(crate) fn leader_parts(&self) -> Option<&MasterParts> {
        self.masters.get(&self.leader?)?.parts.as_deref()
    }

    /// Passes a scheduler's call to the leader's store. The response waits until all changes so far
    /// are committed.
    pub(crate) fn call_state(
        &mut self,
        scheduler: SchedulerId,
        sequence: u64,
        call: v1::state::Call,
    ) {
        let Some(leader) = self.leader else { return };
        let Some(response) =
            self.with_parts(leader, |parts, now, core| parts.call(now, call, core))
        else {
            return;
        };

        let Some(mut process) = self.masters.remove(&leader) else { return };
        process.next_request += 1;
        let to = Destination::Request(RequestId(process.next_request));
        let after = process.persisted;
        let event = ShellEvent::StateResponse(sequence, Box::new(response));
        self.send(&mut process, to, after, Outgoing::StateResponse(scheduler, event));
        self.masters.insert(leader, process);
    }

    /// Lets the failure detector notice that an agent's link has broken.
    pub(crate) fn miss_heartbeat(&mut self, conn: ConnId) {
        if let Some(&Conn { client: Client::Agent(_), master, .. }) = self.network.get(conn)
            && self.masters.get(&master).is_some_and(|process| process.parts.is_some())
        {
            let event = SimEvent::Detector { master, observation: Observation::Overdue(conn) };
            self.queue.push(self.now_ns + HEARTBEAT_SILENCE.as_nanos() as u64, event);
        }
    }

    pub(crate) fn detector_input(&mut self, number: usize, observation: Observation) {
        let reachable = self
            .agents
            .iter()
            .filter(|agent| agent.has_power && agent.unreachable_until <= self.now_ns);
        let open_ports = Vec::from_iter(reachable.map(|agent| agent.info.port()));
        self.with_parts(number, |parts, now, core| {
            parts.observe(now, observation, &open_ports, core)
        });
    }

    fn with_parts<T>(
        &mut self,
        number: usize,
        action: impl FnOnce(&mut MasterParts, Now, &mut Master) -> T,
    ) -> Option<T> {
        let mut process = self.masters.remove(&number)?;
        let now = process.now(self.now_ns);
        let parts = process.parts.as_mut().expect("a master of tier 3 should have all parts");
        let result = action(parts, now, &mut process.core);
        self.settle_master(process);
        Some(result)
    }

    pub(crate) fn wake_master(&mut self, number: usize) {
        let Some(mut process) = self.masters.remove(&number) else { return };
        if process.wake_at_ns.is_some_and(|wake| wake <= self.now_ns) {
            process.wake_at_ns = None;
            let now = process.now(self.now_ns);
            process.core.handle_timeout(now);
            if let Some(parts) = &mut process.parts {
                parts.handle_timeout(now, &mut process.core);
            }
        }
        self.settle_master(process);
    }

    /// Commits the oldest pending log entry of master `number`, and sends the messages that were
    /// waiting for that entry.
    pub(crate) fn entry_durable(&mut self, number: usize) {
        let Some(entry) = self.log.pop_durable(number) else { return };
        for command in &entry {
            self.commit(command);
        }

        let Some(mut process) = self.masters.remove(&number) else { return };
        if let Some(position) = process.in_flight.pop_front() {
            for (to, outgoing) in process.outbox.committed(position) {
                process.outbox_len -= 1;
                self.deliver(&mut process, to, outgoing);
            }
        }
        self.settle_master(process);
    }

    /// Executes the pending effects of the master's state machine, as `Leader::settle` does in the
    /// real master.
    fn settle_master(&mut self, mut process: MasterProcess) {
        let mut entry = Vec::new();
        while let Some(effect) = process.core.poll_effect() {
            match effect {
                Effect::Persist(command) => {
                    process.persisted = process.persisted.next();
                    entry.push(*command);
                }
                Effect::Event { stream, event, after } => {
                    let to = Destination::Stream(stream);
                    self.send(&mut process, to, after, Outgoing::Event(event));
                }
                Effect::CloseStream { stream, after } => {
                    let to = Destination::Stream(stream);
                    self.send(&mut process, to, after, Outgoing::CloseStream);
                }
                Effect::Agent { link, message, after } => {
                    let to = Destination::for_agent_message(link, &message, after);
                    self.send(&mut process, to, after, Outgoing::Agent(message));
                }
                Effect::CloseLink { link, after } => {
                    self.send(&mut process, Destination::Link(link), after, Outgoing::CloseLink);
                }
                Effect::Reply { request, after, .. } => {
                    let to = Destination::Request(request);
                    self.send(&mut process, to, after, Outgoing::Reply);
                }
                Effect::View(change) => {
                    let master = process.number;
                    self.monitor.observe(&Fact::View { master, change: &change });
                    let now = process.now(self.now_ns);
                    if let Some(parts) = &mut process.parts {
                        parts.follow(now, &change, &mut process.core);
                    }
                }
                Effect::Audit(_) | Effect::LogUnreachable { .. } | Effect::LogReplaced { .. } => {}
                // A master halts if it would otherwise remove a larger share of its agents than the
                // configured limit allows. The simulation sets that limit to 100%, so a halt is a
                // bug.
                Effect::Halt(reason) => panic!("the master halts: {reason}"),
            }
        }

        if !entry.is_empty() {
            match self.log.append(self.now_ns, process.number, entry) {
                Some(at) => {
                    process.in_flight.push_back(process.persisted);
                    self.queue.push(at, SimEvent::Durable { master: process.number });
                }
                // The log refused the entry because this master was deposed. The entry stays in
                // `in_flight` and never commits.
                None => process.in_flight.push_back(process.persisted),
            }
        }

        self.monitor.observe(&Fact::OutboxSize { count: process.outbox_len });
        let is_checked = process.parts.is_none() || process.sampling.select();
        if is_checked && let Err(violation) = process.core.check_invariants() {
            self.monitor.fail(violation.name, violation.detail);
        }

        while let Some(report) = process.parts.as_mut().and_then(|parts| parts.poll_report()) {
            let master = process.number;
            match report {
                Report::Probe(probe) => {
                    let event =
                        SimEvent::Detector { master, observation: Observation::ProbeEnded(probe) };
                    self.queue.push(self.now_ns + PROBE_NS, event);
                }
                Report::Suspect(agent) => {
                    self.note(format_args!("master {master} suspects {agent}"))
                }
            }
        }

        let detector_due = process.parts.as_ref().and_then(|parts| parts.poll_timeout());
        if let Some(due) = process.core.poll_timeout().into_iter().chain(detector_due).min() {
            let at = self.now_ns.max(process.started_ns.saturating_add(due));
            if process.wake_at_ns.is_none_or(|wake| at < wake) {
                process.wake_at_ns = Some(at);
                self.queue.push(at, SimEvent::WakeMaster { master: process.number });
            }
        }

        self.masters.insert(process.number, process);
    }

    fn send(
        &mut self,
        process: &mut MasterProcess,
        to: Destination,
        after: Position,
        outgoing: Outgoing,
    ) {
        match process.outbox.push(to, after, outgoing) {
            Some(outgoing) => self.deliver(process, to, outgoing),
            None => process.outbox_len += 1,
        }
    }

    fn deliver(&mut self, process: &mut MasterProcess, to: Destination, outgoing: Outgoing) {
        match (to, outgoing) {
            (_, Outgoing::StateResponse(scheduler, event)) => {
                self.queue.push(self.now_ns + MS, SimEvent::Shell(scheduler, event));
            }
            (Destination::Stream(StreamId(conn)), Outgoing::Event(event)) => {
                self.deliver_event(process.term, conn, event);
            }
            (
                Destination::Link(LinkId(conn)) | Destination::Removals(LinkId(conn)),
                Outgoing::Agent(message),
            ) => {
                self.deliver_message(process.term, conn, message);
            }
            (
                Destination::Stream(StreamId(conn))
                | Destination::Link(LinkId(conn))
                | Destination::Removals(LinkId(conn)),
                _,
            ) => {
                self.close(conn, End::Master);
            }
            (Destination::Request(request), _) => {
                if !process.requests.remove(&request) {
                    self.monitor
                        .fail("answers", format!("request {} was answered twice", request.0));
                }
            }
        }
    }

    fn deliver_event(&mut self, term: u64, conn: ConnId, event: Box<Event>) {
        let framework = match self.network.get(conn).map(|conn| conn.client) {
            Some(Client::Framework(framework)) => framework,
            Some(Client::Scheduler(id)) => id.framework(),
            Some(Client::Agent(_)) | None => return,
        };

        let registry = &self.log.registry;
        let deposed = term != self.log.term;
        self.monitor.observe(&Fact::SentToFramework {
            framework,
            deposed,
            event: &event,
            registry,
        });

        if let Some(at) = self.network.send(self.now_ns, conn, End::Client) {
            self.queue.push(at, SimEvent::Event { conn, event });
        }
    }

    fn deliver_message(&mut self, term: u64, conn: ConnId, message: Box<MasterToAgent>) {
        let Some(Client::Agent(agent)) = self.network.get(conn).map(|conn| conn.client) else {
            return;
        };
        if let Some(message) = &message.message {
            let registry = &self.log.registry;
            self.monitor.observe(&Fact::SentToAgent { agent, term, message, registry });
        }
        if let Some(at) = self.network.send(self.now_ns, conn, End::Client) {
            self.queue.push(at, SimEvent::ToAgent { conn, message });
        }
    }
}
