//! A simulated agent process: the real state machine (`agent/core`), driven by a model of the
//! agent's event loop (`agent/src/event_loop.rs`).

use std::collections::{BTreeMap, BTreeSet};

use mezzo_agent_container::{
    CommandExit, ContainerEvent, ContainerSpec, LaunchStage, ObservedState,
};
use mezzo_agent_core::{
    Change, Config, Core, Effect, Input, LendingConfig, LinkId, ReconfigurationPolicy, ViewChange,
};
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{AgentToMaster, MasterToAgent, VolumeDriver};
use mezzo_proto::v1;
use mezzo_types::{ContainerId, Now, Position};

use crate::agent_outbox::Outbox;
use crate::describe;
use crate::fact::{Fact, key_of};
use crate::faults::agent_disk_space;
use crate::host::{Behaviour, Command, Container, Host, PASSWORD, limitation};
use crate::network::{Client, ConnId, End};
use crate::rng::Rng;
use crate::store::Store;
use crate::world::{EPOCH_NS, MS, SimEvent, World};

/// Interval at which the simulated store flushes unsynced records to disk. It models the periodic
/// flush of the real store in `crates/store`.
const FLUSH_NS: u64 = 200 * MS;

/// An action to run once the records that it depends on are durable.
#[derive(Debug)]
enum Action {
    Effect(Box<Effect>),
    /// Removes the file that holds a container's exit status, after the container's record was
    /// deleted from the store.
    RemoveExitFile(ContainerId),
}

/// A machine with its disk; the agent on it may be running or not.
pub(crate) struct Agent {
    pub(crate) process: Option<Box<AgentProcess>>,
    /// Number of times that the agent process has started.
    pub(crate) starts: u64,
    /// Number of times that the machine has booted.
    pub(crate) boots: u64,
    pub(crate) store: Store,
    pub(crate) host: Host,
    pub(crate) rng: Rng,
    pub(crate) info: v1::AgentInfo,
    pub(crate) lending: LendingConfig,
    pub(crate) volume_drivers: Vec<VolumeDriver>,
    /// False from a loss of power until the next start of the agent.
    pub(crate) has_power: bool,
    /// The agent cannot reach the master before this time.
    pub(crate) unreachable_until: u64,
    /// If true, the next write to the disk fails.
    pub(crate) disk_fails: bool,
    /// The disk is too full to accept new work.
    pub(crate) disk_full: bool,
    /// Maximum duration of a sync.
    pub(crate) sync_max_ns: u64,
    /// A restart of the process is already scheduled.
    pub(crate) start_scheduled: bool,
}

pub(crate) struct AgentProcess {
    pub(crate) core: Core,
    outbox: Outbox<Action>,
    position: Position,
    /// The changes that wait for the previous write, and whether they need a sync. A crash loses
    /// them.
    unwritten: Option<(Vec<Change>, bool)>,
    link: Option<ConnId>,
    /// The containers whose check has run.
    checked: BTreeSet<ContainerId>,
    started_ns: u64,
    wake_at_ns: Option<u64>,
}

impl Agent {
    /// Adds one CPU and one new attribute to the agent's configuration. Both take effect at the
    /// agent's next start.
    pub(crate) fn grow(&mut self) {
        let cpus = self.info.resources.iter_mut().find(|resource| resource.name == "cpus");
        let Some(scalar) = cpus.and_then(|resource| resource.scalar.as_mut()) else { return };
        scalar.value += 1.0;
        let attribute = v1::Attribute {
            name: format!("grown{}", self.info.attributes.len()),
            r#type: v1::value::Type::Text as i32,
            text: Some(v1::value::Text { value: "yes".to_owned() }),
            ..v1::Attribute::default()
        };
        self.info.attributes.push(attribute);
    }
}

impl AgentProcess {
    fn now(&self, now_ns: u64) -> Now {
        let unix_ns = EPOCH_NS + i64::try_from(now_ns).unwrap_or(i64::MAX);
        Now { mono_ns: now_ns - self.started_ns, unix_ns }
    }
}

impl World {
    /// Starts the agent process, which recovers from its records and the containers on the host.
    pub(crate) fn start_agent(&mut self, number: usize) {
        let agent = &mut self.agents[number];
        agent.start_scheduled = false;
        if agent.process.is_some() {
            return;
        }
        agent.starts += 1;
        agent.has_power = true;

        let boot_id = format!("boot-{}", agent.boots);
        let checkpoint = agent.store.load();
        let mut observed = agent.host.observe();

        // Recovery needs a state for each container of this boot, even if the host has none.
        for record in checkpoint.containers.iter().filter(|record| record.boot_id == boot_id) {
            let ended = ObservedState::Ended { exit: CommandExit::Unknown, limitation: None };
            let state = if record.pid > 0 { ended } else { ObservedState::NotStarted };
            observed.entry(record.container_id.as_str().into()).or_insert(state);
        }

        let config = Config {
            reconfiguration_policy: ReconfigurationPolicy::Additive,
            lending: agent.lending,
            volume_drivers: agent.volume_drivers.clone(),
            ..Config::new(agent.info.clone(), "sim", &boot_id, &format!("10.0.0.{}", number + 1))
        };
        let now = Now { mono_ns: 0, unix_ns: EPOCH_NS + self.now_ns as i64 };
        let seed = [agent.rng.draw(), agent.rng.draw()];
        let mut core = match Core::recover(now, config, checkpoint, &observed, seed) {
            Ok(core) => core,
            Err(error) => {
                self.monitor.fail("recovery", error.to_string());
                return;
            }
        };
        if self.agents[number].disk_full {
            core.handle(now, agent_disk_space(true));
        }

        self.note(format_args!("agent {number} starts and finds {} containers", observed.len()));
        let process = Box::new(AgentProcess {
            core,
            outbox: Outbox::default(),
            position: Position::NONE,
            unwritten: None,
            link: None,
            checked: BTreeSet::new(),
            started_ns: self.now_ns,
            wake_at_ns: None,
        });
        self.dial_later(number);
        self.settle_agent(number, process);
        for id in observed.keys() {
            self.report_slow_cleanup(number, id);
        }
    }

    /// Kills the agent process. Its containers keep running.
    pub(crate) fn kill_agent(&mut self, number: usize) {
        if self.agents[number].process.take().is_none() {
            return;
        }

        self.note(format_args!("agent {number} dies"));
        for conn in self.network.conns_of_client(Client::Agent(number)) {
            self.close(conn, End::Client);
        }

        let agent = &mut self.agents[number];
        let requested: Vec<ContainerId> = agent
            .host
            .containers
            .iter()
            .filter(|(_, container)| container.command == Command::Requested)
            .map(|(id, _)| id.clone())
            .collect();
        // The launcher outlives the agent, so each launch that the agent had already requested may
        // or may not complete.
        for id in requested {
            if agent.rng.chance(50)
                && let Some(container) = agent.host.containers.get_mut(&id)
            {
                container.command = Command::NeverStarted;
            }
        }
    }

    /// Simulates power loss: all processes end, and unflushed writes may be lost.
    pub(crate) fn lose_power(&mut self, number: usize) {
        self.note(format_args!("host {number} loses power"));
        // A machine that loses power does not close its connections, so the master has to detect
        // the failure itself.
        for conn in self.network.conns_of_client(Client::Agent(number)) {
            self.break_silently(conn);
        }

        let agent = &mut self.agents[number];
        agent.process = None;
        agent.has_power = false;
        agent.boots += 1;
        let surviving_writes = agent.rng.below(agent.store.pending_count() + 1);
        agent.store.lose_power(surviving_writes);
        agent.host.clear();
        self.monitor.observe(&Fact::Rebooted { agent: number });
    }

    pub(crate) fn start_agent_later(&mut self, number: usize, delay_ns: u64) {
        self.agents[number].start_scheduled = true;
        self.queue.push(self.now_ns + delay_ns, SimEvent::StartAgent { agent: number });
    }

    fn dial_later(&mut self, number: usize) {
        let agent = &mut self.agents[number];
        let starts = agent.starts;
        let delay_ns = agent.rng.skewed(25 * MS, 2_000 * MS);
        self.queue.push(self.now_ns + delay_ns, SimEvent::Dial { agent: number, starts });
    }

    pub(crate) fn dial(&mut self, number: usize, starts: u64) {
        let now_ns = self.now_ns;
        let agent = &mut self.agents[number];
        let Some(process) = &agent.process else { return };
        if agent.starts != starts || process.link.is_some() {
            return;
        }

        // Sometimes connect to a deposed leader, because a real agent may be given an outdated
        // address.
        let deposed = self.masters.keys().find(|master| Some(**master) != self.leader).copied();
        let master = match deposed {
            Some(deposed) if agent.rng.chance(30) => Some(deposed),
            _ => self.leader,
        };
        let reachable = agent.unreachable_until <= now_ns;
        let master = match master {
            Some(master) if reachable => master,
            _ => {
                self.dial_later(number);
                return;
            }
        };

        let conn = self.network.open(Client::Agent(number), master);
        self.note(format_args!("agent {number} dials master {master}: link {conn}"));
        let Some(mut process) = self.agents[number].process.take() else { return };
        process.link = Some(conn);
        let now = process.now(self.now_ns);
        process.core.handle(now, Input::LinkUp { link: LinkId(conn) });
        self.settle_agent(number, process);
    }

    /// Tells the agent that a link has closed.
    pub(crate) fn link_down(&mut self, number: usize, conn: ConnId) {
        let Some(mut process) = self.agents[number].process.take() else { return };
        process.link.take_if(|link| *link == conn);
        let now = process.now(self.now_ns);
        process.core.handle(now, Input::LinkDown { link: LinkId(conn) });
        self.settle_agent(number, process);
        self.dial_later(number);
    }

    pub(crate) fn agent_receives(
        &mut self,
        number: usize,
        conn: ConnId,
        message: Box<MasterToAgent>,
    ) {
        if let Some(message) = &message.message {
            self.note(format_args!("agent {number} < {}", describe::to_agent(message)));
            if self.agents[number].process.as_ref().is_some_and(|p| p.link == Some(conn)) {
                if matches!(message, ToAgent::Refused(refused) if refused.shutdown) {
                    self.monitor.observe(&Fact::AgentLeaves { agent: number });
                }
                self.monitor.observe(&Fact::AgentReceives { agent: number, message });
            }
        }
        self.agent_input(number, Input::Master { link: LinkId(conn), message });
    }

    pub(crate) fn agent_input(&mut self, number: usize, input: Input) {
        let Some(mut process) = self.agents[number].process.take() else { return };
        let now = process.now(self.now_ns);
        process.core.handle(now, input);
        self.settle_agent(number, process);
    }

    pub(crate) fn wake_agent(&mut self, number: usize, starts: u64) {
        let agent = &mut self.agents[number];
        let Some(mut process) = agent.process.take_if(|_| agent.starts == starts) else { return };
        if process.wake_at_ns.is_some_and(|wake| wake <= self.now_ns) {
            process.wake_at_ns = None;
            let now = process.now(self.now_ns);
            process.core.handle_timeout(now);
        }
        self.settle_agent(number, process);
    }

    /// Handles the completion of a disk sync, which makes the agent's store writes up to `batch`
    /// durable.
    pub(crate) fn agent_synced(
        &mut self,
        number: usize,
        starts: u64,
        batch: u64,
        position: Position,
    ) {
        let agent = &mut self.agents[number];
        agent.store.flush(batch);
        let Some(mut process) = agent.process.take_if(|_| agent.starts == starts) else { return };
        process.outbox.mark_synced(position);
        self.settle_agent(number, process);
    }

    pub(crate) fn flush_agent(&mut self, number: usize, boot: u64) {
        let agent = &mut self.agents[number];
        if agent.boots == boot {
            agent.store.flush(agent.store.written_count());
        }
    }

    /// Persists and executes the pending effects of the agent's state machine, as
    /// `EventLoop::settle` does in the real agent.
    fn settle_agent(&mut self, number: usize, mut process: Box<AgentProcess>) {
        while let Some(effect) = process.core.poll_effect() {
            match effect {
                Effect::Persist(persist) => {
                    process.position = process.position.next();
                    let (batch, sync) = process.unwritten.get_or_insert_default();
                    *sync |= persist.synced;
                    for change in persist.changes {
                        if let Change::DeleteContainer(id) = &change {
                            let remove_exit_file = Action::RemoveExitFile(id.clone());
                            process.outbox.push(process.position, remove_exit_file);
                        }
                        batch.push(change);
                    }
                }
                effect => process.outbox.push(effect.after(), Action::Effect(Box::new(effect))),
            }
        }

        if let Some((batch, sync)) = process.unwritten.take_if(|_| !process.outbox.is_writing()) {
            if std::mem::take(&mut self.agents[number].disk_fails) {
                self.note(format_args!("agent {number} cannot write to its disk"));
                self.agents[number].process = Some(process);
                self.kill_agent(number);
                self.start_agent_later(number, 500 * MS);
                return;
            }

            for change in &batch {
                self.monitor.observe(&Fact::Recorded { agent: number, change });
            }
            self.write_changes(number, &mut process, batch, sync);
        }

        if let Err(violation) = process.core.check_invariants() {
            self.monitor.fail_from_message(violation.to_string());
        }

        let mut has_left = None;
        while let Some(action) = process.outbox.pop_ready() {
            has_left = self.execute_action(number, &mut process, action).or(has_left);
        }

        if let Some(due) = process.core.poll_timeout() {
            let wake_at = self.now_ns.max(process.started_ns.saturating_add(due));
            if process.wake_at_ns.is_none_or(|wake| wake_at < wake) {
                process.wake_at_ns = Some(wake_at);
                let starts = self.agents[number].starts;
                self.queue.push(wake_at, SimEvent::WakeAgent { agent: number, starts });
            }
        }

        self.agents[number].process = Some(process);
        if has_left.is_some() {
            self.agent_left(number);
        }
    }

    fn write_changes(
        &mut self,
        number: usize,
        process: &mut AgentProcess,
        changes: Vec<Change>,
        sync: bool,
    ) {
        let agent = &mut self.agents[number];
        let was_flushed = agent.store.pending_count() == 0;
        let batch = agent.store.write(changes);
        let position = process.position;
        process.outbox.mark_written(position, sync);

        if sync {
            let at = self.now_ns + agent.rng.skewed(MS / 10, agent.sync_max_ns);
            let starts = agent.starts;
            let synced_event = SimEvent::Synced { agent: number, starts, batch, position };
            self.queue.push(at, synced_event);
        } else if was_flushed {
            let flush = SimEvent::Flush { agent: number, boot: agent.boots };
            self.queue.push(self.now_ns + FLUSH_NS, flush);
        }
    }

    /// Restarts an agent that left the cluster, as a service manager would.
    fn agent_left(&mut self, number: usize) {
        self.note(format_args!("agent {number} left the cluster"));
        self.kill_agent(number);
        self.agents[number].host.clear();
        self.monitor.observe(&Fact::AgentLeaves { agent: number });
        self.monitor.observe(&Fact::AgentLeft { agent: number });
        self.start_agent_later(number, 1_000 * MS);
    }

    fn execute_action(
        &mut self,
        number: usize,
        process: &mut AgentProcess,
        action: Action,
    ) -> Option<()> {
        let effect = match action {
            Action::RemoveExitFile(id) => {
                let containers = &mut self.agents[number].host.containers;
                if containers.get(&id).is_some_and(|container| container.destroyed) {
                    containers.remove(&id);
                }
                return None;
            }
            Action::Effect(effect) => *effect,
        };
        match effect {
            Effect::Persist(_) => {}
            Effect::Send { link, message, .. } if process.link == Some(link.0) => {
                self.send_to_master(number, link.0, message);
            }
            Effect::Send { .. } => {}
            Effect::CloseLink { link, reason } => {
                self.note(format_args!("agent {number} closes link {}: {reason}", link.0));
                if process.link.take_if(|current| *current == link.0).is_some() {
                    self.close(link.0, End::Client);
                    let starts = self.agents[number].starts;
                    let link_closed =
                        SimEvent::LinkClosedByAgent { agent: number, starts, conn: link.0 };
                    self.queue.push(self.now_ns + MS / 10, link_closed);
                }
            }
            Effect::Launch { spec, .. } => self.make_container(number, &spec),
            Effect::Resize { container, resize, .. } => {
                self.begin_resize(number, container, &resize);
            }
            Effect::Signal { container, .. } => self.signal_container(number, &container),
            Effect::Destroy { container, .. } => self.destroy_container(number, &container),
            Effect::MakeVolumes { operation, volumes, .. } => {
                self.make_volumes(number, operation, &volumes);
            }
            Effect::RemoveVolumes { volumes, .. } => self.remove_volumes(number, &volumes),
            Effect::View(ViewChange::Registered(Some(term))) => {
                self.monitor.observe(&Fact::Registered { agent: number, term });
            }
            Effect::SampleCpu => {
                let starts = self.agents[number].starts;
                self.queue.push(self.now_ns + MS, SimEvent::CpuSampled { agent: number, starts });
            }
            Effect::View(_) | Effect::Throttle(_) => {}
            // Every check passes. Further runs would change nothing, so they never end.
            Effect::Check { container, check } => {
                if process.checked.insert(container.clone()) {
                    let event =
                        SimEvent::CheckPasses { agent: number, container, kind: check.kind };
                    self.queue.push(self.now_ns + 100 * MS, event);
                }
            }
            // Ignore the effects that concern custom executors, which simulated frameworks do not
            // launch.
            Effect::Update { .. }
            | Effect::ExecutorAnswer { .. }
            | Effect::ExecutorEvent { .. }
            | Effect::CloseExecutor { .. } => {}
            Effect::Left { .. } => return Some(()),
        }
        None
    }

    fn send_to_master(&mut self, number: usize, conn: ConnId, message: Box<AgentToMaster>) {
        if let Some(message) = &message.message {
            let written = &self.agents[number].store.written;
            self.monitor.observe(&Fact::SentToMaster { agent: number, message, written });
        }
        if let Some(at) = self.network.send(self.now_ns, conn, End::Master) {
            self.queue.push(at, SimEvent::ToMaster { conn, message });
        }
    }

    fn make_container(&mut self, number: usize, spec: &ContainerSpec) {
        let agent = &mut self.agents[number];
        let written = &agent.store.written;
        let flushed = agent.store.flushed();
        self.monitor.observe(&Fact::LaunchesContainer { agent: number, spec, written, flushed });

        let step = self.contents.as_mut().and_then(|contents| contents.prepare(spec));
        let container = Container {
            key: key_of(spec),
            resources: spec.resources.clone(),
            viewed_volumes: spec.viewed_volumes.clone(),
            behaviour: step.or(spec.task().map(Behaviour::from_task)).unwrap_or(Behaviour::POD),
            is_pod: spec.is_pod(),
            command: Command::Requested,
            pid: 0,
            cpu: Default::default(),
            got_early_sigterm: false,
            exceeded_memory_limit: false,
            destroyed: false,
        };

        let id = spec.container_id.clone();
        let delay = agent.rng.skewed(MS, 300 * MS);
        let fails = agent.rng.chance(4) && !self.settling;
        agent.host.containers.insert(id.clone(), container);

        let boot = agent.boots;
        let starts = agent.starts;
        let event = if fails {
            SimEvent::LaunchFails { agent: number, boot, starts, container: id }
        } else {
            SimEvent::CommandBegins { agent: number, boot, container: id }
        };
        self.queue.push(self.now_ns + delay, event);
    }

    fn signal_container(&mut self, number: usize, id: &ContainerId) {
        let agent = &mut self.agents[number];
        let delay = agent.rng.skewed(MS, 400 * MS);
        let Some(container) = agent.host.containers.get_mut(id) else { return };
        let key = &container.key;
        let is_running = container.is_running();
        self.monitor.observe(&Fact::StopsContainer {
            agent: number,
            container: id,
            key,
            is_running,
        });

        let exits_on_sigterm = container.behaviour.exits_on_sigterm;
        match container.command {
            Command::Requested => container.got_early_sigterm = true,
            Command::Running if exits_on_sigterm => {
                let end_event = SimEvent::CommandEnds {
                    agent: number,
                    boot: agent.boots,
                    container: id.clone(),
                    status: 15,
                };
                self.queue.push(self.now_ns + delay, end_event);
            }
            _ => {}
        }
    }

    fn destroy_container(&mut self, number: usize, id: &ContainerId) {
        let agent = &mut self.agents[number];
        let delay = agent.rng.skewed(MS, 400 * MS);
        if let Some(container) = agent.host.containers.get(id) {
            let key = &container.key;
            let is_running = container.is_running();
            self.monitor.observe(&Fact::StopsContainer {
                agent: number,
                container: id,
                key,
                is_running,
            });
        }

        let boot = agent.boots;
        let starts = agent.starts;
        let event =
            SimEvent::DestroyFinishes { agent: number, boot, starts, container: id.clone() };
        self.queue.push(self.now_ns + delay, event);
    }

    pub(crate) fn launch_fails(&mut self, number: usize, id: &ContainerId) {
        let Some(container) = self.agents[number].host.containers.get_mut(id) else { return };
        if container.command != Command::Requested {
            return;
        }

        container.command = Command::NeverStarted;
        self.note(format_args!("host {number}: launch of {} failed", short_id(id)));
        let message = format!("failed to fetch `/{PASSWORD}`");
        self.agent_input(
            number,
            Input::Container(ContainerEvent::LaunchFailed {
                stage: LaunchStage::Launch,
                container: id.clone(),
                message,
            }),
        );
    }

    pub(crate) fn command_begins(&mut self, number: usize, id: &ContainerId) {
        let agent = &mut self.agents[number];
        let Some(pid) = agent.host.start(id) else { return };
        let Some(container) = agent.host.containers.get(id) else { return };
        let resources = container.resources.clone();
        self.monitor.observe(&Fact::CommandStarted {
            agent: number,
            container: id,
            key: &container.key,
            resources: &resources,
        });

        let task = container.key.1.clone();
        let viewed_volumes = container.viewed_volumes.clone();
        let behaviour = container.behaviour;
        let terminated_early = container.got_early_sigterm && behaviour.exits_on_sigterm;
        let boot = agent.boots;
        self.observe_load(number);
        self.write_to_volumes(number, &resources);
        self.write_to_volumes(number, &viewed_volumes);
        self.use_contents(id);

        if terminated_early {
            let end_event =
                SimEvent::CommandEnds { agent: number, boot, container: id.clone(), status: 15 };
            self.queue.push(self.now_ns + MS, end_event);
        } else if let Some(ms) = behaviour.run_time_ms {
            let status = behaviour.exit_code << 8;
            let end_event =
                SimEvent::CommandEnds { agent: number, boot, container: id.clone(), status };
            self.queue.push(self.now_ns + ms * MS, end_event);
        }

        self.note(format_args!("host {number}: {task} runs in {}", short_id(id)));
        let start_time_ticks = Host::start_time(pid);
        self.agent_input(
            number,
            Input::Container(ContainerEvent::Started {
                container: id.clone(),
                pid,
                start_time_ticks,
            }),
        );
    }

    pub(crate) fn command_ends(&mut self, number: usize, id: &ContainerId, exit: CommandExit) {
        if !self.agents[number].host.end(id, exit) {
            return;
        }
        self.note(format_args!("host {number}: {} ended, {exit:?}", short_id(id)));
        let success = exit == CommandExit::Status(0);
        self.monitor.observe(&Fact::CommandEnded { agent: number, container: id, success });
        self.leave_contents(number, id, success);

        let rng = &mut self.agents[number].rng;
        if self.settling || !rng.chance(10) {
            return self.finish_cleanup(number, id);
        }

        let end_ns = self.now_ns + rng.skewed(MS, 5_000 * MS);
        self.queue.push(end_ns, SimEvent::CleanupEnds { agent: number, container: id.clone() });
        self.report_slow_cleanup(number, id);
    }

    fn report_slow_cleanup(&mut self, number: usize, id: &ContainerId) {
        let host = &self.agents[number].host;
        let Some(exit) = host.delayed_exit(id) else { return };
        if host.containers[id].exceeded_memory_limit {
            let event = ContainerEvent::Limited { container: id.clone(), limitation: limitation() };
            self.agent_input(number, Input::Container(event));
        }

        let message = "simulated slow cleanup".to_owned();
        let event = ContainerEvent::ExitDelayed { container: id.clone(), exit, message };
        self.agent_input(number, Input::Container(event));
    }

    pub(crate) fn finish_cleanup(&mut self, number: usize, id: &ContainerId) {
        let Some(exit) = self.agents[number].host.finish_cleanup(id) else { return };
        self.agent_input(
            number,
            Input::Container(ContainerEvent::Exited { container: id.clone(), exit }),
        );
    }

    pub(crate) fn finish_destroy(&mut self, number: usize, starts: u64, id: &ContainerId) {
        if self.agents[number].starts != starts || self.agents[number].process.is_none() {
            return;
        }

        self.command_ends(number, id, CommandExit::Status(9));
        self.finish_cleanup(number, id);
        let containers = &mut self.agents[number].host.containers;
        if let Some(container) = containers.get_mut(id) {
            container.destroyed = true;
            if container.command == Command::Requested {
                container.command = Command::NeverStarted;
            }
        }

        self.agent_input(
            number,
            Input::Container(ContainerEvent::Destroyed { container: id.clone() }),
        );
    }

    /// Makes a container exceed its memory limit.
    pub(crate) fn exceed_memory_limit(&mut self, number: usize, id: &ContainerId) {
        let Some(container) = self.agents[number].host.containers.get_mut(id) else { return };
        if !container.is_running() || std::mem::replace(&mut container.exceeded_memory_limit, true)
        {
            return;
        }
        self.monitor.observe(&Fact::MemoryLimitExceeded { agent: number, container: id });
        let limitation = limitation();
        self.agent_input(
            number,
            Input::Container(ContainerEvent::Limited { container: id.clone(), limitation }),
        );
    }

    /// Returns the agent's containers whose command is running.
    pub(crate) fn running_containers(&self, number: usize) -> Vec<ContainerId> {
        let containers: &BTreeMap<_, _> = &self.agents[number].host.containers;
        containers.iter().filter(|(_, c)| c.is_running()).map(|(id, _)| id.clone()).collect()
    }
}

fn short_id(id: &ContainerId) -> &str {
    id.as_str().rsplit('.').next().and_then(|own| own.get(..6)).unwrap_or_default()
}
