//! One simulated agent: the state machine of a real agent (`Core`), with timers in place of
//! processes.
//!
//! A simulated agent never crashes, so it skips all checkpoint writes and treats them as complete
//! immediately.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use mezzo_agent_container::{
    CheckOutcome, CommandExit, ContainerEvent, ContainerSpec, LaunchStage, Probe, Workload,
};
use mezzo_agent_core::{Checkpoint, Config, Core, Effect, Input, LinkId, RecoverError, ViewChange};
use mezzo_proto::internal::v1::{AgentToMaster, MasterToAgent};
use mezzo_proto::v1::NetworkInfo;
use mezzo_proto::v1::network_info::IpAddress;
use mezzo_types::{ContainerId, Now};

use crate::behaviour::CommandBehaviour;

/// Wait status of a process killed by SIGKILL.
const SIGKILL_STATUS: i32 = 9;

/// One simulated agent.
#[derive(Debug)]
pub(crate) struct Machine {
    core: Core,
    /// Simulated run time and exit code of each running container's command.
    running: BTreeMap<ContainerId, CommandBehaviour>,
    /// The next fake process id.
    next_pid: i32,
    /// Counts the fake addresses from a random start, so that agents rarely share an address.
    last_address: u32,
}

/// A request or notification from a simulated agent to the driver, the async task that drives its
/// connection.
#[derive(Debug)]
pub(crate) enum DriverRequest {
    Send(LinkId, Box<AgentToMaster>),
    Close(LinkId),
    /// Asks the driver to call `Machine::end_command` for this container at this monotonic time.
    EndAt(u64, ContainerId),
    /// The agent became registered or unregistered.
    Registered(bool),
    /// The agent left the cluster permanently and must not reconnect.
    Left(Option<String>),
}

impl Machine {
    pub(crate) fn new(now: Now, config: Config, seed: [u64; 2]) -> Result<Machine, RecoverError> {
        let core = Core::recover(now, config, Checkpoint::default(), &BTreeMap::new(), seed)?;
        Ok(Machine { core, running: BTreeMap::new(), next_pid: 1, last_address: seed[0] as u32 })
    }

    pub(crate) fn link_up(&mut self, now: Now, link: LinkId, requests: &mut Vec<DriverRequest>) {
        self.handle_input(now, Input::LinkUp { link }, requests);
    }

    pub(crate) fn link_down(&mut self, now: Now, link: LinkId, requests: &mut Vec<DriverRequest>) {
        self.handle_input(now, Input::LinkDown { link }, requests);
    }

    pub(crate) fn on_message(
        &mut self,
        now: Now,
        link: LinkId,
        message: MasterToAgent,
        requests: &mut Vec<DriverRequest>,
    ) {
        self.handle_input(now, Input::Master { link, message: Box::new(message) }, requests);
    }

    /// Ends a command whose planned run time is over.
    pub(crate) fn end_command(
        &mut self,
        now: Now,
        container: &ContainerId,
        requests: &mut Vec<DriverRequest>,
    ) {
        // The command may have been killed before its planned end.
        let Some(behaviour) = self.running.get(container) else { return };
        self.exit_container(now, container, behaviour.wait_status());
        self.drain_effects(now, requests);
    }

    /// Returns the deadline for `handle_timeout`, in monotonic nanoseconds.
    pub(crate) fn timeout(&self) -> Option<u64> {
        self.core.poll_timeout()
    }

    pub(crate) fn handle_timeout(&mut self, now: Now, requests: &mut Vec<DriverRequest>) {
        self.core.handle_timeout(now);
        self.drain_effects(now, requests);
    }

    fn handle_input(&mut self, now: Now, input: Input, requests: &mut Vec<DriverRequest>) {
        self.core.handle(now, input);
        self.drain_effects(now, requests);
    }

    /// Carries out the actions (`Effect`s) that the agent's state machine has requested, until none
    /// is left. Simulated container operations complete immediately, which may cause more effects.
    fn drain_effects(&mut self, now: Now, requests: &mut Vec<DriverRequest>) {
        while let Some(effect) = self.core.poll_effect() {
            match effect {
                Effect::Persist(_) => {}
                Effect::Send { link, message, .. } => {
                    requests.push(DriverRequest::Send(link, message));
                }
                Effect::CloseLink { link, reason } => {
                    tracing::debug!(reason, "closing a simulated agent's connection to the master");
                    requests.push(DriverRequest::Close(link));
                }
                Effect::Launch { spec, .. } => self.launch(now, &spec, requests),
                Effect::Signal { container, signal, .. } => {
                    self.exit_container(now, &container, signal);
                }
                Effect::Destroy { container, .. } => {
                    self.exit_container(now, &container, SIGKILL_STATUS);
                    self.core
                        .handle(now, Input::Container(ContainerEvent::Destroyed { container }));
                }
                // Checks always pass.
                Effect::Check { container, check } => {
                    let kind = check.kind;
                    let outcome = match check.probe {
                        Probe::Command(_) => CheckOutcome::Exited(0),
                        Probe::Http { .. } => CheckOutcome::HttpStatus(200),
                        Probe::Tcp { .. } => CheckOutcome::Connected(true),
                    };
                    self.core.handle(
                        now,
                        Input::Container(ContainerEvent::Checked { container, kind, outcome }),
                    );
                }
                // A simulated agent creates no directories for persistent volumes, so report
                // success at once.
                Effect::MakeVolumes { operation, .. } => {
                    self.core.handle(now, Input::VolumesMade { operation });
                }
                Effect::Resize { container, .. } => {
                    let updated = ContainerEvent::Updated { container, resize_seq: 0 };
                    self.core.handle(now, Input::Container(updated));
                }
                Effect::RemoveVolumes { .. } => {}
                Effect::View(ViewChange::Registered(term)) => {
                    requests.push(DriverRequest::Registered(term.is_some()));
                }
                Effect::View(_) => {}
                // Simulated containers use no CPU time.
                Effect::SampleCpu | Effect::Throttle(_) => {}
                // Simulated agents never start executors, so these effects need no action.
                Effect::Update { .. }
                | Effect::ExecutorAnswer { .. }
                | Effect::ExecutorEvent { .. }
                | Effect::CloseExecutor { .. } => {}
                Effect::Left { reason, .. } => requests.push(DriverRequest::Left(reason)),
            }
        }
    }

    fn launch(&mut self, now: Now, spec: &ContainerSpec, requests: &mut Vec<DriverRequest>) {
        let container = spec.container_id.clone();
        let command = match &spec.workload {
            Workload::Task(task) => task.command.as_ref(),
            Workload::Executor(_) => None,
        };
        let Some(command) = command else {
            let message =
                "simulated agents do not run executors; launch a task that has a command instead"
                    .to_owned();
            let stage = LaunchStage::Launch;
            let failed = ContainerEvent::LaunchFailed { stage, container, message };
            self.core.handle(now, Input::Container(failed));
            return;
        };

        let behaviour = CommandBehaviour::of(command);
        let pid = self.next_pid;
        self.next_pid = self.next_pid.checked_add(1).unwrap_or(1);
        self.running.insert(container.clone(), behaviour);

        let networks = self.join_networks(spec);
        if !networks.is_empty() {
            let attached = ContainerEvent::Attached { container: container.clone(), networks };
            self.core.handle(now, Input::Container(attached));
        }

        let started = Input::Container(ContainerEvent::Started {
            container: container.clone(),
            pid,
            start_time_ticks: now.mono_ns,
        });
        self.core.handle(now, started);

        if let Some(run_time) = behaviour.run_time {
            requests.push(DriverRequest::EndAt(now.plus(run_time), container));
        }
    }

    /// Returns the networks of a task, each with a fake address.
    fn join_networks(&mut self, spec: &ContainerSpec) -> Vec<NetworkInfo> {
        let Workload::Task(task) = &spec.workload else { return Vec::new() };
        let Some(container) = &task.container else { return Vec::new() };

        let mut networks = container.network_infos.clone();
        for network in &mut networks {
            self.last_address = self.last_address.wrapping_add(1);
            let [_, second, third, fourth] = self.last_address.to_be_bytes();
            let ip_address = Some(Ipv4Addr::new(10, second, third, fourth).to_string());
            network.ip_addresses = vec![IpAddress { ip_address, ..IpAddress::default() }];
        }
        networks
    }

    /// Ends the container's command, if it runs.
    fn exit_container(&mut self, now: Now, container: &ContainerId, status: i32) {
        if self.running.remove(container).is_some() {
            let exit = CommandExit::Status(status);
            self.core.handle(
                now,
                Input::Container(ContainerEvent::Exited { container: container.clone(), exit }),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mezzo_proto::internal::v1::{
        Acknowledge, KillTask, LaunchPosition, Registered, RunTask, agent_to_master,
        master_to_agent,
    };
    use mezzo_proto::v1;
    use mezzo_proto::v1::TaskState;
    use prost::Message;

    use super::*;

    const LINK: LinkId = LinkId(1);

    struct World {
        machine: Machine,
        now: Now,
        sequence: u64,
    }

    impl World {
        /// Creates a simulated agent and registers it with a fake master.
        fn new() -> World {
            let now = Now { mono_ns: 1, unix_ns: 1_700_000_000_000_000_000 };
            let info = v1::AgentInfo { hostname: "simulated-0".into(), ..Default::default() };
            let config = Config::new(info, "0", "simulated", "127.0.0.1");
            let machine = Machine::new(now, config, [1, 2]).unwrap();
            let mut world = World { machine, now, sequence: 0 };

            let mut requests = Vec::new();
            world.machine.link_up(now, LINK, &mut requests);
            assert!(matches!(&requests[..], [DriverRequest::Send(LINK, _)]), "{requests:?}");

            let registered = Registered {
                agent_id: "S0".into(),
                term: 7,
                ping_timeout_ms: 1000,
                ..Registered::default()
            };
            let requests = world.on_message(master_to_agent::Message::Registered(registered));
            assert!(matches!(&requests[..], [DriverRequest::Registered(true)]), "{requests:?}");
            world
        }

        fn on_message(&mut self, message: master_to_agent::Message) -> Vec<DriverRequest> {
            let mut requests = Vec::new();
            let message = MasterToAgent { message: Some(message) };
            self.machine.on_message(self.now, LINK, message, &mut requests);
            requests
        }

        fn run(&mut self, command: &str) -> Vec<DriverRequest> {
            self.sequence += 1;
            let command = v1::CommandInfo { value: Some(command.into()), ..Default::default() };
            let task = v1::TaskInfo {
                name: "t".into(),
                task_id: v1::TaskId { value: format!("t{}", self.sequence) },
                agent_id: v1::AgentId { value: "S0".into() },
                command: Some(command),
                ..Default::default()
            };
            let framework = v1::FrameworkInfo {
                user: "nobody".into(),
                name: "f".into(),
                id: Some(v1::FrameworkId { value: "f".into() }),
                ..Default::default()
            };

            self.on_message(master_to_agent::Message::RunTask(Box::new(RunTask {
                position: Some(LaunchPosition { term: 7, sequence: self.sequence }),
                framework_info: Some(framework),
                task_info: task.encode_to_vec().into(),
                ..Default::default()
            })))
        }

        /// Acknowledges the update in `requests` and returns the resulting requests.
        fn acknowledge(&mut self, requests: &[DriverRequest]) -> Vec<DriverRequest> {
            let (status, _) = find_update(requests).expect("an update");
            self.on_message(master_to_agent::Message::Acknowledge(Acknowledge {
                framework_id: "f".into(),
                task_id: status.task_id.value,
                uuid: status.uuid.unwrap_or(Bytes::new()),
            }))
        }
    }

    fn find_update(requests: &[DriverRequest]) -> Option<(v1::TaskStatus, TaskState)> {
        requests.iter().find_map(|request| match request {
            DriverRequest::Send(_, message) => match message.message.clone()? {
                agent_to_master::Message::StatusUpdate(update) => {
                    let latest = update.latest_state();
                    Some((update.status?, latest))
                }
                _ => None,
            },
            _ => None,
        })
    }

    fn find_end_at(requests: &[DriverRequest]) -> Option<(u64, ContainerId)> {
        requests.iter().find_map(|request| match request {
            DriverRequest::EndAt(due, container) => Some((*due, container.clone())),
            _ => None,
        })
    }

    #[test]
    fn a_command_runs_for_its_time_and_is_reported_in_order() {
        let mut world = World::new();
        let requests = world.run("sleep 2; exit 3");
        let (due, container) = find_end_at(&requests).expect("an end");
        assert_eq!(due, world.now.mono_ns + 2_000_000_000);

        let (starting, latest) = find_update(&requests).expect("an update");
        // The agent generates TASK_STARTING and TASK_RUNNING at the same time. So the TASK_STARTING
        // update already has TASK_RUNNING as the task's latest state.
        assert_eq!((starting.state(), latest), (TaskState::TaskStarting, TaskState::TaskRunning));

        let running = world.acknowledge(&requests);
        assert_eq!(find_update(&running).expect("an update").0.state(), TaskState::TaskRunning);
        world.acknowledge(&running);

        let mut requests = Vec::new();
        world.machine.end_command(world.now, &container, &mut requests);
        let (failed, _) = find_update(&requests).expect("an update");
        assert_eq!(failed.state(), TaskState::TaskFailed);
        assert!(failed.message().contains('3'), "{failed:?}");
        world.acknowledge(&requests);
        assert!(world.machine.running.is_empty());

        // A second call to `end_command` must have no effect. Killing a command does not cancel its
        // timer, so the method can be called for a command that has already ended.
        world.machine.end_command(world.now, &container, &mut Vec::new());
    }

    #[test]
    fn a_kill_ends_a_command_at_once() {
        let mut world = World::new();
        let mut requests = world.run("cat");
        assert!(find_end_at(&requests).is_none(), "the command must have no planned end");
        for _ in 0..2 {
            requests = world.acknowledge(&requests);
        }

        let kill = KillTask { framework_id: "f".into(), task_id: "t1".into(), kill_policy: None };
        let mut requests = world.on_message(master_to_agent::Message::KillTask(kill));
        while let Some((status, _)) = find_update(&requests) {
            if status.state() == TaskState::TaskKilled {
                return;
            }
            requests = world.acknowledge(&requests);
        }
        panic!("no TASK_KILLED");
    }

    #[test]
    fn does_not_run_task_without_command() {
        let mut world = World::new();
        let spec = ContainerSpec {
            container_id: ContainerId::from("c"),
            agent_id: "S0".into(),
            framework_id: "f".into(),
            framework: Default::default(),
            executor_id: "e".into(),
            workload: Workload::Task(Default::default()),
            user: String::new(),
            resources: Default::default(),
            viewed_volumes: mezzo_types::Resources::new(),
        };

        let mut requests = Vec::new();
        world.machine.launch(world.now, &spec, &mut requests);
        assert!(requests.is_empty() && world.machine.running.is_empty());
    }
}
