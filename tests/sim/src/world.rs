//! The simulated cluster and its event loop.

use std::collections::BTreeMap;
use std::fmt::Arguments;

use mezzo_agent_container::{CheckKind, CheckOutcome, CommandExit, ContainerEvent};
use mezzo_master_allocator::AllocatorConfig;
use mezzo_master_core::{Config, Input, LinkId, StreamId};
use mezzo_proto::internal::v1::{AgentToMaster, MasterToAgent};
use mezzo_proto::v1::scheduler::{Call, Event};
use mezzo_types::{AgentId, ContainerId, FrameworkId, Position, TaskId, Uuid16};

use crate::agent::Agent;
use crate::apps::{Observation, Rules, SchedulerId, Shell, ShellEvent, Traffic};
use crate::contents::Contents;
use crate::describe;
use crate::fact::Fact;
use crate::faults::Faults;
use crate::framework::{Framework, FrameworkAction};
use crate::invariants::Monitor;
use crate::log::Log;
use crate::master::MasterProcess;
use crate::network::{Client, ConnId, End, Network};
use crate::queue::Queue;
use crate::rng::Rng;
use crate::trace::Trace;

/// A millisecond of virtual time, in nanoseconds.
pub(crate) const MS: u64 = 1_000_000;

/// Wall-clock time at the beginning of every run.
pub(crate) const EPOCH_NS: i64 = 1_700_000_000_000_000_000;

/// A scheduled event.
#[derive(Debug)]
pub(crate) enum SimEvent {
    StartMaster,
    WakeMaster {
        master: usize,
    },
    Durable {
        master: usize,
    },
    /// A master notices that it was deposed.
    Deposed {
        master: usize,
    },
    StartAgent {
        agent: usize,
    },
    WakeAgent {
        agent: usize,
        starts: u64,
    },
    CpuSampled {
        agent: usize,
        starts: u64,
    },
    Synced {
        agent: usize,
        starts: u64,
        batch: u64,
        position: Position,
    },
    Flush {
        agent: usize,
        boot: u64,
    },
    Dial {
        agent: usize,
        starts: u64,
    },
    ToMaster {
        conn: ConnId,
        message: Box<AgentToMaster>,
    },
    ToAgent {
        conn: ConnId,
        message: Box<MasterToAgent>,
    },
    /// Notifies the agent's state machine that the agent itself has closed its connection to the
    /// master.
    LinkClosedByAgent {
        agent: usize,
        starts: u64,
        conn: ConnId,
    },
    Subscribe {
        conn: ConnId,
        call: Box<Call>,
    },
    Event {
        conn: ConnId,
        event: Box<Event>,
    },
    Call {
        master: usize,
        framework: usize,
        stream: Option<ConnId>,
        call: Box<Call>,
    },
    /// One end notices that the connection was closed or has broken.
    Closed {
        conn: ConnId,
        end: End,
    },
    LaunchFails {
        agent: usize,
        boot: u64,
        starts: u64,
        container: ContainerId,
    },
    CommandBegins {
        agent: usize,
        boot: u64,
        container: ContainerId,
    },
    CommandEnds {
        agent: usize,
        boot: u64,
        container: ContainerId,
        status: i32,
    },
    CheckPasses {
        agent: usize,
        container: ContainerId,
        kind: CheckKind,
    },
    CleanupEnds {
        agent: usize,
        container: ContainerId,
    },
    ResizeEnds {
        agent: usize,
        starts: u64,
        container: ContainerId,
        fails: bool,
    },
    VolumesMade {
        agent: usize,
        starts: u64,
        operation: Uuid16,
        outcome: Result<(), String>,
    },
    DestroyFinishes {
        agent: usize,
        boot: u64,
        starts: u64,
        container: ContainerId,
    },
    Framework {
        framework: usize,
        incarnation: u64,
        action: FrameworkAction,
    },
    TearDown {
        framework: usize,
    },
    /// The agent has disk space again.
    AgentDiskFreed {
        agent: usize,
    },
    MasterDiskFreed,
    Detector {
        master: usize,
        observation: Observation,
    },
    Shell(SchedulerId, ShellEvent),
    Fault,
}

/// The complete state of a simulated cluster of masters, agents and frameworks. A simple model
/// replaces the replicated log (tier 1 of the simulation).
pub struct World {
    pub(crate) now_ns: u64,
    pub(crate) queue: Queue<SimEvent>,
    pub(crate) network: Network,
    pub(crate) log: Log,
    pub(crate) master_config: Config,
    pub(crate) allocator_config: AllocatorConfig,
    pub(crate) masters: BTreeMap<usize, MasterProcess>,
    pub(crate) masters_started: usize,
    /// The current leader, if it is running.
    pub(crate) leader: Option<usize>,
    /// The leader's disk is too full to accept new work.
    pub(crate) master_disk_full: bool,
    pub(crate) agents: Vec<Agent>,
    pub(crate) frameworks: Vec<Framework>,
    /// Only tier 3 has real schedulers, with their rules and their traffic.
    pub(crate) shells: BTreeMap<SchedulerId, Shell>,
    pub(crate) rules: Rules,
    pub(crate) traffic: Traffic,
    /// True if the app scheduler is told of a cluster network, which gangs need. No packets flow.
    pub(crate) has_cluster_network: bool,
    /// Only tier 5 follows the data in volumes.
    pub(crate) contents: Option<Contents>,
    pub(crate) before_turn: Box<dyn Fn(SchedulerId)>,
    pub(crate) faults: Faults,
    pub(crate) trace: Trace,
    pub(crate) monitor: Monitor,
    /// True once fault injection has ended. The cluster must then converge to a consistent state.
    pub(crate) settling: bool,
    /// After the faults have ended, frameworks decline all offers until this time. Afterwards they
    /// hold their offers, so that the invariants can check that all resources are offered.
    pub(crate) declines_until: u64,
}

impl World {
    /// Creates the world for `seed`, with `steps` faults to inject.
    pub(crate) fn new(seed: u64, steps: u64, keep_trace: bool) -> Self {
        let mut rng = Rng::new(seed, 0);
        let agents = crate::initial_state::agents(&mut rng);
        let frameworks = crate::initial_state::frameworks(&mut rng);
        let mut world = World::with(&mut rng, agents, frameworks, steps, keep_trace);
        if seed % 3 == 2 {
            world.enable_evictions(&mut rng.fork(5));
        }
        world.schedule_starts(&mut rng);
        world
    }

    /// Creates a world in which no process has started yet.
    pub(crate) fn with(
        rng: &mut Rng,
        agents: Vec<Agent>,
        frameworks: Vec<Framework>,
        steps: u64,
        keep_trace: bool,
    ) -> Self {
        World {
            now_ns: 0,
            queue: Queue::default(),
            network: Network::new(rng.fork(1)),
            log: Log::new(rng.fork(2)),
            master_config: crate::master::config(&mut rng.fork(3)),
            allocator_config: AllocatorConfig::default(),
            masters: BTreeMap::new(),
            masters_started: 0,
            leader: None,
            master_disk_full: false,
            agents,
            frameworks,
            shells: BTreeMap::new(),
            rules: Rules::default(),
            traffic: Traffic::default(),
            has_cluster_network: false,
            contents: None,
            before_turn: Box::new(|_| ()),
            faults: Faults::new(rng.fork(4), steps),
            trace: Trace::new(keep_trace),
            monitor: Monitor::default(),
            settling: false,
            declines_until: 0,
        }
    }

    /// Schedules the starts of the master, the agents and the frameworks, and the first fault.
    pub(crate) fn schedule_starts(&mut self, rng: &mut Rng) {
        self.queue.push(0, SimEvent::StartMaster);
        for agent in 0..self.agents.len() {
            let at = rng.skewed(MS, 3_000 * MS);
            self.queue.push(at, SimEvent::StartAgent { agent });
        }
        for framework in 0..self.frameworks.len() {
            let at = rng.skewed(MS, 3_000 * MS);
            let action = FrameworkAction::Subscribe;
            self.queue.push(at, SimEvent::Framework { framework, incarnation: 0, action });
        }
        self.queue.push(rng.skewed(MS, 1_000 * MS), SimEvent::Fault);
    }

    pub(crate) fn note(&mut self, message: Arguments<'_>) {
        self.trace.push_line(self.now_ns, message);
    }

    /// Handles the next event. Returns false if the queue is empty or an invariant has failed.
    pub(crate) fn step(&mut self) -> bool {
        let Some((at, sim_event)) = self.queue.pop() else { return false };
        self.now_ns = at;
        self.monitor.observe(&Fact::Step { now_ns: at, queued_events: self.queue.len() });
        self.handle(sim_event);
        self.monitor.failure().is_none()
    }

    fn handle(&mut self, sim_event: SimEvent) {
        match sim_event {
            SimEvent::StartMaster => {
                if self.leader.is_none() {
                    self.start_master();
                }
            }
            SimEvent::WakeMaster { master } => self.wake_master(master),
            SimEvent::Durable { master } => self.entry_durable(master),
            SimEvent::Deposed { master } => {
                if self.leader != Some(master) {
                    self.kill_master(master);
                }
            }
            SimEvent::StartAgent { agent } => self.start_agent(agent),
            SimEvent::WakeAgent { agent, starts } => self.wake_agent(agent, starts),
            SimEvent::Synced { agent, starts, batch, position } => {
                self.agent_synced(agent, starts, batch, position);
            }
            SimEvent::CpuSampled { agent, starts } => self.sample_cpu(agent, starts),
            SimEvent::Flush { agent, boot } => self.flush_agent(agent, boot),
            SimEvent::Dial { agent, starts } => self.dial(agent, starts),
            SimEvent::ToMaster { conn, message } => self.master_receives(conn, message),
            SimEvent::ToAgent { conn, message } => self.deliver_to_agent(conn, message),
            SimEvent::LinkClosedByAgent { agent, starts, conn } => {
                if self.agents[agent].starts == starts {
                    self.link_down(agent, conn);
                }
            }
            SimEvent::Subscribe { conn, call } => self.deliver_subscription(conn, call),
            SimEvent::Event { conn, event } => self.deliver_to_scheduler(conn, *event),
            SimEvent::Call { master, framework, stream, call } => {
                self.note(format_args!(
                    "master {master} < framework {framework}: {}",
                    describe::call(&call)
                ));
                self.master_request(master, |request| Input::Call {
                    request,
                    stream: stream.map(StreamId),
                    call,
                    task_infos: Vec::new(),
                });
            }
            SimEvent::Closed { conn, end } => self.handle_closed(conn, end),
            SimEvent::LaunchFails { agent, boot, starts, container } => {
                if self.agents[agent].boots == boot && self.agents[agent].starts == starts {
                    self.launch_fails(agent, &container);
                }
            }
            SimEvent::CommandBegins { agent, boot, container } => {
                if self.agents[agent].boots == boot {
                    self.command_begins(agent, &container);
                }
            }
            SimEvent::CommandEnds { agent, boot, container, status } => {
                if self.agents[agent].boots == boot {
                    self.command_ends(agent, &container, CommandExit::Status(status));
                }
            }
            SimEvent::CheckPasses { agent, container, kind } => {
                let outcome = CheckOutcome::Exited(0);
                let event = ContainerEvent::Checked { container, kind, outcome };
                self.agent_input(agent, mezzo_agent_core::Input::Container(event));
            }
            SimEvent::CleanupEnds { agent, container } => self.finish_cleanup(agent, &container),
            SimEvent::DestroyFinishes { agent, boot, starts, container } => {
                if self.agents[agent].boots == boot {
                    self.finish_destroy(agent, starts, &container);
                }
            }
            SimEvent::ResizeEnds { agent, starts, container, fails } => {
                self.end_resize(agent, starts, container, fails);
            }
            SimEvent::VolumesMade { agent, starts, operation, outcome } => {
                self.volumes_made(agent, starts, operation, outcome);
            }
            SimEvent::Framework { framework, incarnation, action } => {
                if self.frameworks[framework].incarnation == incarnation {
                    self.run_framework_action(framework, action);
                }
            }
            SimEvent::TearDown { framework } => self.tear_down(framework),
            SimEvent::AgentDiskFreed { agent } => self.free_agent_disk(agent),
            SimEvent::MasterDiskFreed => self.free_master_disk(),
            SimEvent::Detector { master, observation } => self.detector_input(master, observation),
            SimEvent::Shell(id, event) => {
                self.with_shell(id, |shell, world| shell.handle(event, world));
            }
            SimEvent::Fault => self.inject_fault(),
        }
    }

    fn deliver_to_agent(&mut self, conn: ConnId, message: Box<MasterToAgent>) {
        let client = self.network.get(conn).map(|conn| conn.client);
        if let Some(Client::Agent(agent)) = client
            && self.reaches(conn, End::Client)
        {
            self.agent_receives(agent, conn, message);
        }
    }

    fn deliver_subscription(&mut self, conn: ConnId, call: Box<Call>) {
        let Some(master) = self.network.get(conn).map(|conn| conn.master) else { return };
        if !self.reaches(conn, End::Master) {
            return;
        }

        let stream = StreamId(conn);
        self.note(format_args!("master {master} < SUBSCRIBE on {conn}"));
        self.master_input(master, Input::Subscribe { stream, call, principal: None });
    }

    fn deliver_to_scheduler(&mut self, conn: ConnId, event: Event) {
        let Some(client) = self.network.get(conn).map(|conn| conn.client) else { return };
        if !self.reaches(conn, End::Client) {
            return;
        }

        match client {
            Client::Framework(framework) => self.framework_receives(framework, conn, event),
            Client::Scheduler(id) => {
                self.with_shell(id, |shell, world| shell.receive(conn, event, world));
            }
            Client::Agent(_) => {}
        }
    }

    fn reaches(&self, conn: ConnId, end: End) -> bool {
        self.network.can_deliver(conn, end)
    }

    fn master_receives(&mut self, conn: ConnId, message: Box<AgentToMaster>) {
        let Some(master) = self.network.get(conn).map(|conn| conn.master) else { return };
        if !self.reaches(conn, End::Master) {
            return;
        }

        if let Some(message) = &message.message {
            let text = describe::to_master(message);
            self.note(format_args!("master {master} < link {conn}: {text}"));
        }
        self.master_input(
            master,
            Input::AgentMessage {
                link: LinkId(conn),
                peer: Some([10, 0, 0, 1].into()),
                principal: None,
                message,
            },
        );
    }

    /// Closes one end of a connection. The peer notices after it has received all earlier messages.
    pub(crate) fn close(&mut self, conn: ConnId, end: End) {
        if !self.network.is_open(conn, end) {
            return;
        }
        if let Some(at) = self.network.close(self.now_ns, conn, end) {
            self.queue.push(at, SimEvent::Closed { conn, end: end.other() });
        }
    }

    /// Drops all further messages. Each end notices only after a random timeout.
    pub(crate) fn break_silently(&mut self, conn: ConnId) {
        self.miss_heartbeat(conn);
        for end in [End::Client, End::Master] {
            self.network.cut(conn, end);
            let detection_delay_ns = self.faults.detection_delay_ns();
            self.queue.push(self.now_ns + detection_delay_ns, SimEvent::Closed { conn, end });
        }
    }

    fn handle_closed(&mut self, conn: ConnId, end: End) {
        if !self.network.is_open(conn, end) {
            return;
        }
        let Some(connection) = self.network.get(conn) else { return };
        let client = connection.client;
        let master = connection.master;

        self.note(format_args!(
            "{end:?} notices that connection {conn} between {client:?} and master {master} is closed"
        ));
        self.close(conn, end);

        match (end, client) {
            (End::Client, Client::Agent(agent)) => self.link_down(agent, conn),
            (End::Client, Client::Framework(framework)) => self.stream_down(framework, conn),
            (End::Client, Client::Scheduler(id)) => {
                self.with_shell(id, |shell, world| shell.stream_closed(conn, world));
            }
            (End::Master, Client::Agent(_)) => {
                self.master_input(master, Input::LinkClosed { link: LinkId(conn) });
            }
            (End::Master, Client::Framework(_) | Client::Scheduler(_)) => {
                self.master_input(master, Input::StreamClosed { stream: StreamId(conn) });
            }
        }
    }

    /// Marks an agent as gone, as an operator would. The agent may still try to return.
    pub(crate) fn operator_marks_gone(&mut self, agent: usize) {
        // Read the id from the agent's records, because its process may be down.
        let identity = self.agents[agent].store.written.identity.as_ref();
        let info = identity.and_then(|identity| identity.info.as_ref());
        let Some(id) = info.and_then(|info| info.id.as_ref()).map(AgentId::from) else { return };
        let Some(leader) = self.leader else { return };
        self.note(format_args!("an operator marks agent {id} as gone"));
        self.master_request(leader, |request| Input::MarkAgentGone { request, agent: id });
    }

    pub(crate) fn operator_kills(&mut self, framework: FrameworkId, task: TaskId) {
        let Some(leader) = self.leader else { return };
        self.note(format_args!("an operator kills task {task} of framework {framework}"));
        let key = (framework.to_string(), task.to_string());
        self.monitor.observe(&Fact::OperatorKills { key });
        self.master_request(leader, |request| Input::KillTask {
            request,
            principal: None,
            framework: Some(framework),
            task,
            policy: None,
        });
    }

    /// Returns true if no machine uses this agent id any more. That happens if the agent lost power
    /// before it had flushed the id to disk, or if it left the cluster without the master noticing.
    /// The tasks under this id stay unreachable until an operator marks the agent as gone.
    pub(crate) fn is_abandoned(&self, id: &str) -> bool {
        !self.agents.iter().any(|agent| {
            let process = agent.process.as_ref();
            let agent_id =
                process.and_then(|process| process.core.info()).and_then(|i| i.id.as_ref());
            agent_id.is_some_and(|agent_id| agent_id.value == id)
        })
    }

    pub(crate) fn operator_tears_down(&mut self, framework: FrameworkId) {
        let Some(leader) = self.leader else { return };
        self.note(format_args!("an operator tears down framework {framework}"));
        self.master_request(leader, |request| Input::Teardown {
            request,
            principal: None,
            framework,
        });
    }
}
