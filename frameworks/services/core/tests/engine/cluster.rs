//! The scripted master, with the faults and the results that the tests of services cause.

use std::ops::{Deref, DerefMut};

use mezzo_proto::v1::TaskState::{TaskFailed, TaskFinished, TaskKilling, TaskRunning};
use mezzo_proto::v1::{self, task_status};
use mezzo_services_core::Input;
use mezzo_tests_scripted_master::{Event, Master, Settings, Task};
use mezzo_types::{ProblemKind, Resources};

pub const ROLE: &str = "services/db";
pub const AGENTS: usize = 7;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    #[default]
    Up,
    Draining,
    /// The agent is cut off, but the master still reports the last states of its tasks.
    Suspect,
    ShuttingDown,
    Unreachable,
    Gone,
}

pub struct Cluster {
    pub conditions: [Condition; AGENTS],
    /// True while tasks stay in `TASK_KILLING`.
    pub is_cleanup_stuck: bool,
    master: Master<Input>,
}

pub fn agent_resources() -> Resources {
    "cpus:16;mem:8192;disk:65536;ports:[31000-31099]".parse::<Resources>().unwrap().allocate(ROLE)
}

impl Cluster {
    pub fn new() -> Cluster {
        let mut master = Master::new(Settings {
            role: ROLE,
            start_unix_ns: 0,
            hides_suspect_tasks: false,
            updates_in_flight_max: usize::MAX,
            translate,
        });
        for index in 0..AGENTS {
            let agent = master.join(agent_resources());
            agent.hostname = index.to_string();
            agent.rack.clear();
            agent.ip = Some(format!("10.0.0.{index}"));
        }
        Cluster { conditions: Default::default(), is_cleanup_stuck: false, master }
    }

    pub fn subscribe(&mut self) {
        self.start_stream(Input::Subscribed { id: "framework".into(), is_local: true });
    }

    /// Adds the address of its agent to the status of each task, as a real agent does.
    pub fn report_addresses(&mut self) {
        for task in self.master.tasks.values_mut() {
            let address = v1::network_info::IpAddress {
                ip_address: Some(format!("10.0.0.{}", task.agent)),
                ..Default::default()
            };
            let network = v1::NetworkInfo { ip_addresses: vec![address], ..Default::default() };
            task.status.container_status =
                Some(v1::ContainerStatus { network_infos: vec![network], ..Default::default() });
        }
    }

    pub fn set_condition(&mut self, index: usize, condition: Condition) {
        self.conditions[index] = condition;
        let agent = &mut self.agents[index];
        agent.suspicion = (condition == Condition::Suspect).then(Default::default);
        agent.is_shutting_down = condition == Condition::ShuttingDown;
        agent.is_unreachable = condition == Condition::Unreachable;
        agent.is_gone = condition == Condition::Gone;

        self.announce(index);
        self.set_draining(index, condition == Condition::Draining);
    }

    pub fn set_disk_full(&mut self, agent: usize, is_full: bool) {
        self.set_problem(agent, ProblemKind::Disk, is_full.then_some("free some space"));
    }

    pub fn is_reachable(&self, task: &Task) -> bool {
        !self.agents[task.agent].is_silent()
    }

    pub fn check(&mut self, id: &str, exit_code: i32) {
        let command = Some(v1::check_status_info::Command { exit_code: Some(exit_code) });
        self.tasks.get_mut(id).unwrap().status.check_status =
            Some(v1::CheckStatusInfo { command, ..Default::default() });
        self.report(id, TaskRunning);
    }

    pub fn exit(&mut self, id: &str, code: i32, output: &'static str) {
        let status = &mut self.tasks.get_mut(id).unwrap().status;
        status.termination =
            Some(task_status::Termination { exit_code: Some(code), ..Default::default() });
        status.data = Some(output.into());
        self.report(id, if code == 0 { TaskFinished } else { TaskFailed });
    }

    /// Ends the pod of the task `first` because its volume is overfull. The agent begins to kill
    /// the other tasks when the first task has ended, but reports the limit for all tasks.
    pub fn overfill(&mut self, first: &str) {
        let pod = &self.tasks[first].pod;
        let others = self.tasks.iter().filter(|(id, task)| task.pod == *pod && *id != first);
        let others = Vec::from_iter(others.map(|(id, _)| id.clone()));
        self.exceed_disk_limit(first);
        for id in &others {
            self.report(id, TaskKilling);
        }
        for id in &others {
            self.exceed_disk_limit(id);
        }
    }

    fn exceed_disk_limit(&mut self, id: &str) {
        let status = &mut self.tasks.get_mut(id).unwrap().status;
        status.set_reason(task_status::Reason::ContainerLimitationDisk);
        status.message = Some("Disk limit exceeded".to_owned());
        self.report(id, TaskFailed);
    }

    /// Returns the id of a task with this command, on a node whose name begins with `node`.
    pub fn find(&self, command: &str, node: &str) -> Option<String> {
        let mut tasks = self.tasks.iter();
        let found = tasks
            .find(|(_, task)| task.command == command && task.env["NODE_NAME"].starts_with(node));
        found.map(|(id, _)| id.clone())
    }
}

impl Deref for Cluster {
    type Target = Master<Input>;

    fn deref(&self) -> &Master<Input> {
        &self.master
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Master<Input> {
        &mut self.master
    }
}

fn translate(event: Event) -> Option<Input> {
    Some(match event {
        Event::Offers(offers) => Input::Offers(offers),
        Event::InverseOffers(offers) => Input::InverseOffers(offers),
        Event::InverseRescinded(id) => Input::InverseRescinded(id),
        Event::Update(status) => Input::Update(status),
        Event::AgentConditions(event) => Input::AgentConditions(event),
        Event::OperationUpdate(status) => Input::OperationUpdate(status),
        Event::AgentRemoved(_) | Event::CommitResult(_) => return None,
    })
}
