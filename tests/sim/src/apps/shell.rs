//! A model of the shell around a scheduler's core (`frameworks/shell`).
//!
//! A process acquires the lease, lists its records and subscribes. It then stores the changes of
//! each round in the masters' log before it sends the round's calls. So a crash can lose a whole
//! round, or only its calls.

use std::collections::BTreeMap;

use mezzo_master_core::{Input, StreamId};
use mezzo_proto::v1::scheduler::{Call, Event, event};
use mezzo_proto::v1::state::call::Call as StateCall;
use mezzo_proto::v1::state::{self, Acquire, Change, Fence, Lease, List, Response, Write};

use super::scheduler::{
    Effect, Scheduler, SchedulerId, framework_info, now, subscribe_call, update_call,
};
use crate::describe;
use crate::fact::Fact;
use crate::network::{Client, ConnId, End};
use crate::rng::Rng;
use crate::sampling::Sampling;
use crate::world::{MS, SimEvent, World};

/// Pause between two attempts to subscribe, or to call the masters' store.
const RETRY_PAUSE_NS: u64 = 300 * MS;
const LEASE_TTL_MS: u64 = 1_000;
/// The key that each process writes after its first round. Its version reveals a restore.
const LEADER_KEY: &str = "leader";

/// A scheduled event of a scheduler.
#[derive(Debug)]
pub(crate) enum ShellEvent {
    Subscribe,
    Wake,
    /// A call reaches the master.
    Call {
        conn: ConnId,
        call: Box<Call>,
    },
    /// The call with this number reaches the masters' store, unless it has been answered.
    StateCall(u64),
    StateResponse(u64, Box<Response>),
}

pub(crate) struct Shell {
    id: SchedulerId,
    rng: Rng,
    /// Number of the latest call to the masters' store, over all processes.
    sequence: u64,
    process: Process,
}

/// The state that a crash loses.
#[derive(Default)]
struct Process {
    lease: Lease,
    scheduler: Option<Scheduler>,
    sampling: Sampling,
    has_subscribed: bool,
    stream: Option<ConnId>,
    /// The roles of the latest UPDATE_FRAMEWORK.
    roles: Vec<String>,
    wake_at_ns: Option<u64>,
    /// The call to the masters' store that is repeated until it has an answer.
    unanswered: Option<StateCall>,
    /// The calls that wait for that answer.
    held_back: Vec<Call>,
    /// The changes and calls of the rounds since then, which share the next write.
    changes: BTreeMap<String, Option<Vec<u8>>>,
    calls: Vec<Call>,
}

impl Shell {
    pub(super) fn start(id: SchedulerId, rng: Rng, world: &mut World) -> Self {
        let mut shell = Shell { id, rng, sequence: 0, process: Process::default() };
        shell.restart(world);
        shell
    }

    /// Returns the core, once it answers requests.
    pub(super) fn scheduler(&self) -> Option<&Scheduler> {
        if self.process.has_subscribed { self.process.scheduler.as_ref() } else { None }
    }

    /// Replaces the process with a process that has only the stored records.
    pub(super) fn restart(&mut self, world: &mut World) {
        world.note(format_args!("{:?} starts", self.id));
        if let Some(conn) = std::mem::take(&mut self.process).stream {
            world.close(conn, End::Client);
        }

        let holder = self.sequence.to_string();
        let acquire = Acquire { holder, address: String::new(), ttl_ms: LEASE_TTL_MS };
        self.call_state(StateCall::Acquire(acquire), world);
    }

    pub(crate) fn handle(&mut self, event: ShellEvent, world: &mut World) {
        match event {
            ShellEvent::Subscribe => self.subscribe(world),
            ShellEvent::Wake => {
                if self.process.wake_at_ns.take_if(|wake| *wake <= world.now_ns).is_some() {
                    self.round(world, |_, _| ());
                }
            }
            ShellEvent::Call { conn, call } => self.deliver_call(conn, call, world),
            ShellEvent::StateCall(sequence) if sequence == self.sequence => {
                self.deliver_state_call(world)
            }
            ShellEvent::StateResponse(sequence, response) if sequence == self.sequence => {
                self.receive_response(*response, world);
            }
            ShellEvent::StateCall(_) | ShellEvent::StateResponse(..) => {}
        }
    }

    pub(crate) fn receive(&mut self, conn: ConnId, event: Event, world: &mut World) {
        if self.process.stream != Some(conn) || event.r#type() == event::Type::Heartbeat {
            return;
        }

        world.note(format_args!("{:?} < {}", self.id, describe::event(&event)));
        world.monitor.observe(&Fact::FrameworkReceives {
            framework: self.id.framework(),
            follows_protocol: true,
            id: self.scheduler().and_then(Scheduler::framework_id),
            event: &event,
        });

        let is_first_round = event.subscribed.is_some() && !self.process.has_subscribed;
        self.process.has_subscribed |= is_first_round;
        self.round(world, |scheduler, world| scheduler.handle(now(world.now_ns), event));
        if is_first_round {
            self.process.changes.insert(LEADER_KEY.to_owned(), Some(Vec::new()));
            self.flush(world);
        }
    }

    pub(crate) fn stream_closed(&mut self, conn: ConnId, world: &mut World) {
        if self.process.stream.take_if(|stream| *stream == conn).is_some() {
            self.round(world, |scheduler, world| scheduler.disconnect(now(world.now_ns)));
            self.schedule(RETRY_PAUSE_NS, ShellEvent::Subscribe, world);
        }
    }

    /// Runs `action` and the due timers, and carries out the effects. Returns `None` if the process
    /// does not lead yet.
    pub(super) fn round<T>(
        &mut self,
        world: &mut World,
        action: impl FnOnce(&mut Scheduler, &mut World) -> T,
    ) -> Option<T> {
        self.scheduler()?;
        let mut scheduler = self.process.scheduler.take()?;
        let result = action(&mut scheduler, world);

        for mut call in scheduler.take_early_calls() {
            call.framework_id = scheduler.framework_id().map(Into::into);
            // The real shell has sent the calls of all earlier rounds by now.
            if self.process.unanswered.is_some() {
                self.process.calls.push(call);
            } else {
                self.send(call, world);
            }
        }

        scheduler.handle_timeout(now(world.now_ns));
        let calls = self.take_effects(&mut scheduler, world);
        if self.process.sampling.select()
            && let Err(failure) = scheduler.check_invariants()
        {
            world.monitor.fail(failure.name, failure.detail);
        }
        // A process from before a restore is fenced, so its decisions have no effect.
        if self.process.lease.restored_version == world.log.registry.counters.restored_revision {
            world.check_round(&scheduler, &calls);
        }

        self.process.calls.extend(calls);
        self.flush(world);

        if let Some(due) = scheduler.poll_timeout()
            && self.process.wake_at_ns.is_none_or(|wake| due < wake)
        {
            self.process.wake_at_ns = Some(due);
            self.schedule(due.saturating_sub(world.now_ns), ShellEvent::Wake, world);
        }

        self.process.scheduler = Some(scheduler);
        Some(result)
    }

    /// Adds the changes of a round to the next write, and returns the round's calls.
    fn take_effects(&mut self, scheduler: &mut Scheduler, world: &mut World) -> Vec<Call> {
        let mut calls = Vec::new();
        while let Some(effect) = scheduler.poll_effect(world) {
            match effect {
                Effect::Persist(batch) => self.process.changes.extend(batch),
                Effect::Call(call) => calls.push(call),
                Effect::Roles { roles, suppressed } => {
                    self.process.roles.clone_from(&roles);
                    let info = framework_info(self.id, scheduler.framework_id(), roles);
                    calls.push(update_call(info, suppressed));
                }
            }
        }

        for call in &mut calls {
            call.framework_id = scheduler.framework_id().map(Into::into);
        }
        calls
    }

    /// Sends the calls that wait for no write, and starts the next write.
    fn flush(&mut self, world: &mut World) {
        if self.process.unanswered.is_some() {
            return;
        }

        if self.process.changes.is_empty() {
            self.process.held_back.append(&mut self.process.calls);
        }
        let waiting = std::mem::take(&mut self.process.calls);
        for call in std::mem::replace(&mut self.process.held_back, waiting) {
            self.send(call, world);
        }

        let mut write = Write { sequence: self.sequence, ..Write::default() };
        for (key, value) in std::mem::take(&mut self.process.changes) {
            write.changes.push(Change { key, value: value.map(Into::into), ..Change::default() });
        }
        if !write.changes.is_empty() {
            self.call_state(StateCall::Write(write), world);
        }
    }

    fn call_state(&mut self, call: StateCall, world: &mut World) {
        self.sequence += 1;
        self.process.unanswered = Some(call);
        let latency_ns = self.rng.skewed(MS, 20 * MS);
        self.schedule(latency_ns, ShellEvent::StateCall(self.sequence), world);
    }

    fn deliver_state_call(&self, world: &mut World) {
        let Some(call) = self.process.unanswered.clone() else { return };
        let Fence { namespace, epoch } = self.fence();
        world.call_state(
            self.id,
            self.sequence,
            state::Call { namespace, epoch, call: Some(call) },
        );
        self.schedule(RETRY_PAUSE_NS, ShellEvent::StateCall(self.sequence), world);
    }

    fn receive_response(&mut self, response: Response, world: &mut World) {
        match &self.process.unanswered {
            _ if response.fenced => self.restart(world),
            Some(StateCall::Acquire(acquire)) => {
                if let Some(lease) = response.lease.filter(|lease| lease.holder == acquire.holder) {
                    self.process.lease = lease;
                    self.call_state(StateCall::List(List::default()), world);
                }
            }
            Some(StateCall::List(_)) => {
                self.process.unanswered = None;
                self.load(response, world);
                self.subscribe(world);
            }
            _ => {
                self.process.unanswered = None;
                self.flush(world);
            }
        }
    }

    fn load(&mut self, listing: Response, world: &mut World) {
        assert!(!listing.more, "the records of a run should fit into one page");
        let mut records = BTreeMap::new();
        let mut is_from_backup = false;
        for entry in listing.entries {
            if entry.key == LEADER_KEY {
                is_from_backup = entry.version <= self.process.lease.restored_version;
            } else {
                records.insert(entry.key, entry.value.into());
            }
        }

        let source = if is_from_backup { "a backup" } else { "the log" };
        world.note(format_args!("{:?} loads {} records from {source}", self.id, records.len()));
        let mut scheduler =
            Scheduler::restore(self.id, now(world.now_ns), &mut self.rng, records, is_from_backup);
        if let Scheduler::Apps(core) = &mut scheduler {
            core.set_cluster_network(world.has_cluster_network.then(Default::default));
            self.process.roles = vec![mezzo_apps_core::Config::default().default_role];
            world.rules.releases.forget_all();
        }
        self.process.scheduler = Some(scheduler);
    }

    fn subscribe(&mut self, world: &mut World) {
        let (Some(scheduler), None) = (&self.process.scheduler, self.process.stream) else {
            return;
        };
        let (Some(master), Some(parts)) = (world.leader, world.leader_parts()) else {
            self.schedule(RETRY_PAUSE_NS, ShellEvent::Subscribe, world);
            return;
        };
        if !parts.admits(&self.fence()) {
            self.restart(world);
            return;
        }

        let conn = world.network.open(Client::Scheduler(self.id), master);
        self.process.stream = Some(conn);
        world.note(format_args!("{:?} dials master {master}: stream {conn}", self.id));

        let info = framework_info(self.id, scheduler.framework_id(), self.process.roles.clone());
        if let Some(at) = world.network.send(world.now_ns, conn, End::Master) {
            world
                .queue
                .push(at, SimEvent::Subscribe { conn, call: Box::new(subscribe_call(info)) });
        }
    }

    fn send(&self, call: Call, world: &mut World) {
        let Some(conn) = self.process.stream else { return };
        let id = call.framework_id.as_ref().map(Into::into);
        let framework = self.id.framework();
        world.monitor.observe(&Fact::FrameworkCalls { framework, id: id.as_ref(), call: &call });

        if let Some(at) = world.network.send(world.now_ns, conn, End::Master) {
            let event = ShellEvent::Call { conn, call: Box::new(call) };
            world.queue.push(at, SimEvent::Shell(self.id, event));
        }
    }

    fn deliver_call(&self, conn: ConnId, call: Box<Call>, world: &mut World) {
        let Some(master) = world.network.get(conn).map(|conn| conn.master) else { return };
        if !world.network.can_deliver(conn, End::Master) {
            return;
        }
        // A master with a full disk refuses this call, and the shell repeats it later with the
        // calls that depend on it. A new subscription has the same effect.
        if call.update_framework.is_some() && world.master_disk_full {
            world.break_silently(conn);
            return;
        }

        world.note(format_args!("master {master} < {:?}: {}", self.id, describe::call(&call)));
        let stream = Some(StreamId(conn));
        world.master_request(master, |request| Input::Call {
            request,
            stream,
            call,
            task_infos: Vec::new(),
        });
    }

    fn fence(&self) -> Fence {
        Fence { namespace: self.id.name().to_owned(), epoch: self.process.lease.epoch }
    }

    fn schedule(&self, delay_ns: u64, event: ShellEvent, world: &mut World) {
        world.queue.push(world.now_ns + delay_ns, SimEvent::Shell(self.id, event));
    }
}

impl World {
    /// Lends a shell the rest of the world.
    pub(crate) fn with_shell<T>(
        &mut self,
        id: SchedulerId,
        action: impl FnOnce(&mut Shell, &mut World) -> T,
    ) -> T {
        (self.before_turn)(id);

        let mut shell = self.shells.remove(&id).expect("tier 3 should have both schedulers");
        let result = action(&mut shell, self);
        self.shells.insert(id, shell);
        result
    }

    pub(super) fn app_scheduler(&self) -> Option<&mezzo_apps_core::Scheduler> {
        match self.shells.get(&SchedulerId::Apps)?.scheduler()? {
            Scheduler::Apps(core) => Some(core),
            Scheduler::Services(_) => None,
        }
    }

    pub(super) fn service_scheduler(&self) -> Option<&mezzo_services_core::Scheduler> {
        match self.shells.get(&SchedulerId::Services)?.scheduler()? {
            Scheduler::Apps(_) => None,
            Scheduler::Services(core) => Some(core),
        }
    }
}
