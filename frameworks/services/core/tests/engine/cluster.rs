//! A model of the master and its agents, which offers to one role.

use std::collections::{BTreeMap, VecDeque};

use mezzo_proto::v1::OperationState::{self, *};
use mezzo_proto::v1::TaskState::{self, *};
use mezzo_proto::v1::offer::operation::LaunchGroup;
use mezzo_proto::v1::scheduler::{Call, event};
use mezzo_proto::v1::{self, task_status};
use mezzo_services_core::{Executor, Input};
use mezzo_types::{AgentProblems, ProblemKind, ResourceOperation, Resources, is_terminal};

const ROLE: &str = "services/db";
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

#[derive(Default)]
pub struct Agent {
    pub condition: Condition,
    pub free: Resources,
    offer: Option<v1::OfferId>,
    is_refused: bool,
    problems: AgentProblems,
}

#[derive(Clone)]
pub struct Task {
    pub agent: usize,
    /// `server`, or the name of a hook.
    pub command: String,
    pub env: BTreeMap<String, String>,
    pub status: v1::TaskStatus,
    pub pod: String,
    resources: Resources,
}

#[derive(Default)]
pub struct Cluster {
    pub agents: [Agent; AGENTS],
    /// True while tasks stay in `TASK_KILLING`.
    pub is_cleanup_stuck: bool,
    /// The tasks that have not ended.
    pub tasks: BTreeMap<String, Task>,
    /// Events on their way to the scheduler.
    pub events: VecDeque<Input>,
    pub accepted_drains: usize,
    pub pods: BTreeMap<String, Executor>,
    /// The unacknowledged updates by UUID.
    unacknowledged: BTreeMap<Vec<u8>, Input>,
    pub is_suppressed: bool,
    pub demands: Vec<v1::scheduler::Demand>,
    serial: u64,
}

impl Task {
    pub fn new(info: &v1::TaskInfo, pod: &str) -> Task {
        let (service, _) = info.name.split_once('.').unwrap();
        let dns_name = info.discovery.as_ref().map_or(&*info.name, v1::DiscoveryInfo::name);
        assert!(dns_name.ends_with(&format!(".{service}")), "{dns_name} is outside its service");

        let command = info.command.clone().unwrap();
        let text =
            |secret: v1::Secret| String::from_utf8(secret.value.unwrap().data.into()).unwrap();
        Task {
            agent: info.agent_id.value.parse().unwrap(),
            command: command.arguments.last().unwrap().clone(),
            env: command
                .environment
                .unwrap()
                .variables
                .into_iter()
                .map(|variable| (variable.name, text(variable.secret.unwrap())))
                .collect(),
            status: status(&info.task_id, &info.agent_id, TaskStaging),
            pod: pod.to_owned(),
            resources: Resources::from_proto(&info.resources).unwrap(),
        }
    }
}

pub fn agent_resources() -> Resources {
    "cpus:16;mem:8192;disk:65536;ports:[31000-31099]".parse::<Resources>().unwrap().allocate(ROLE)
}

impl Cluster {
    pub fn new() -> Cluster {
        Cluster {
            agents: std::array::from_fn(|_| Agent { free: agent_resources(), ..Agent::default() }),
            ..Cluster::default()
        }
    }

    /// Starts a new stream. The events of the old stream are lost.
    pub fn subscribe(&mut self) {
        self.demands.clear();
        self.events = [Input::Subscribed { id: "framework".into(), is_local: true }].into();
        self.send_conditions();
        self.events.extend(self.unacknowledged.values().cloned());
        for index in 0..AGENTS {
            self.agents[index].offer = None;
            if self.agents[index].condition == Condition::Draining {
                self.set_condition(index, Condition::Draining);
            }
        }
    }

    pub fn set_condition(&mut self, index: usize, condition: Condition) {
        let agent = &mut self.agents[index];
        let id = v1::OfferId { value: index.to_string() };
        agent.condition = condition;
        agent.offer = None;
        agent.is_refused = false;

        self.events.push_back(match condition {
            Condition::Draining => Input::InverseOffers(vec![v1::InverseOffer {
                id,
                agent_id: Some(agent_id(index)),
                draining: Some(true),
                ..Default::default()
            }]),
            _ => Input::InverseRescinded(id.into()),
        });

        let tasks = self.tasks.values().filter(|task| task.agent == index);
        for task in Vec::from_iter(tasks.map(|task| task.status.task_id.clone())) {
            self.reconcile(&task, index);
        }
        self.tasks.retain(|_, task| task.agent != index || condition != Condition::Gone);
        self.send_conditions();
    }

    pub fn set_disk_full(&mut self, agent: usize, is_full: bool) {
        self.agents[agent].problems.set(ProblemKind::Disk, is_full.then_some("free some space"));
        self.send_conditions();
    }

    fn send_conditions(&mut self) {
        let conditions = self.agents.iter().enumerate().map(|(index, agent)| v1::AgentCondition {
            agent_id: agent_id(index),
            suspicion: (agent.condition == Condition::Suspect).then(Default::default),
            shutting_down: Some(agent.condition == Condition::ShuttingDown),
            problems: agent.problems.to_proto(),
            unconfirmed_since: None,
        });
        let event = event::AgentConditions { reset: Some(true), conditions: conditions.collect() };
        self.events.push_back(Input::AgentConditions(event));
    }

    pub fn is_reachable(&self, task: &Task) -> bool {
        !matches!(self.agents[task.agent].condition, Condition::Suspect | Condition::Unreachable)
    }

    pub fn report(&mut self, id: &str, state: TaskState) {
        let task = self.tasks.get_mut(id).unwrap();
        task.status.set_state(state);
        let status = task.status.clone();
        self.send_reliably(|uuid| {
            Input::Update(v1::TaskStatus { uuid: Some(uuid.into()), ..status })
        });

        if is_terminal(state) {
            let task = self.tasks.remove(id).unwrap();
            let agent = &mut self.agents[task.agent];
            agent.is_refused = false;
            agent.free += task.resources;
            if self.tasks.values().all(|other| other.pod != task.pod) {
                let pod = self.pods.remove(&task.pod).unwrap().executor_info;
                agent.free += Resources::from_proto(&pod.resources).unwrap();
            }
        }
    }

    pub fn check(&mut self, id: &str, exit_code: i32) {
        let command = Some(v1::check_status_info::Command { exit_code: Some(exit_code) });
        self.tasks.get_mut(id).unwrap().status.check_status =
            Some(v1::CheckStatusInfo { command, ..Default::default() });
        self.report(id, TaskRunning);
    }

    /// Ends a task's process, and reports that its cleanup is slow.
    pub fn delay_exit(&mut self, id: &str) {
        let status = &mut self.tasks.get_mut(id).unwrap().status;
        status.set_state(TaskKilling);
        let status = v1::TaskStatus {
            source: Some(task_status::Source::Agent as i32),
            reason: Some(task_status::Reason::ExecutorTerminated as i32),
            message: Some("still unmounting".to_owned()),
            ..status.clone()
        };
        self.send_reliably(|uuid| {
            Input::Update(v1::TaskStatus { uuid: Some(uuid.into()), ..status })
        });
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

    pub fn allocate(&mut self) {
        let is_open = |agent: &Agent| {
            !self.is_suppressed
                && !agent.is_refused
                && agent.condition == Condition::Up
                && agent.offer.is_none()
        };

        let mut offers = Vec::new();
        for (index, agent) in self.agents.iter_mut().enumerate().filter(|(_, agent)| is_open(agent))
        {
            self.serial += 1;
            agent.is_refused = true;
            let address = v1::Address { ip: Some(format!("10.0.0.{index}")), ..Default::default() };
            offers.push(v1::Offer {
                id: agent.offer.insert(v1::OfferId { value: self.serial.to_string() }).clone(),
                agent_id: agent_id(index),
                hostname: index.to_string(),
                url: Some(v1::Url { address, ..Default::default() }),
                resources: agent.free.to_proto(),
                allocation_info: Some(v1::resource::AllocationInfo { role: Some(ROLE.to_owned()) }),
                ..Default::default()
            });
        }

        if !offers.is_empty() {
            self.events.push_back(Input::Offers(offers));
        }
    }

    pub fn call(&mut self, call: Call) {
        let acknowledged = call
            .acknowledge
            .map(|call| call.uuid)
            .or(call.acknowledge_operation_status.map(|call| call.uuid));
        if let Some(uuid) = acknowledged {
            self.unacknowledged.remove(&uuid[..]);
        } else if let Some(accept) = call.accept {
            self.accept(&accept.offer_ids[0], &accept.operations);
        } else if let Some(decline) = call.decline {
            self.accept(&decline.offer_ids[0], &[]);
        } else if let Some(kill) = call.kill {
            if self
                .tasks
                .get(&kill.task_id.value)
                .is_some_and(|task| self.is_reachable(task) && task.status.state() != TaskKilling)
            {
                self.report(&kill.task_id.value, TaskKilling);
            }
        } else if let Some(reconcile) = call.reconcile {
            if reconcile.tasks.is_empty() {
                let all = self.tasks.values().map(|task| (task.status.task_id.clone(), task.agent));
                for (id, agent) in Vec::from_iter(all) {
                    self.reconcile(&id, agent);
                }
            }
            for task in reconcile.tasks {
                self.reconcile(&task.task_id, task.agent_id.unwrap().value.parse().unwrap());
            }
        } else if let Some(reconcile) = call.reconcile_operations {
            for operation in reconcile.operations {
                let agent: usize = operation.agent_id.unwrap().value.parse().unwrap();
                let state = if self.agents[agent].condition == Condition::Gone {
                    OperationGoneByOperator
                } else {
                    OperationUnknown
                };
                self.events.push_back(Input::OperationUpdate(operation_status(
                    operation.operation_id,
                    agent,
                    state,
                )));
            }
        } else if let Some(list) = call.demand {
            self.demands = list.demands;
        } else if call.accept_inverse_offers.is_some() {
            self.accepted_drains += 1;
        } else {
            self.is_suppressed = call.suppress.is_some();
            for agent in &mut self.agents {
                agent.is_refused = false;
            }
        }
    }

    /// Silently drops the operations of an invalid offer, so that the scheduler has to ask.
    fn accept(&mut self, offer: &v1::OfferId, operations: &[v1::offer::Operation]) {
        let Some(index) = self
            .agents
            .iter_mut()
            .position(|agent| agent.offer.take_if(|id| id == offer).is_some())
        else {
            return;
        };

        for operation in operations {
            let agent = &mut self.agents[index];
            agent.is_refused = false;
            match &operation.launch_group {
                Some(group) => self.launch(index, group),
                None => {
                    agent.free = agent
                        .free
                        .convert(&ResourceOperation::from_proto(operation).unwrap().conversions())
                        .unwrap();
                }
            }

            if let Some(id) = operation.id.clone() {
                let status = operation_status(id, index, OperationFinished);
                self.send_reliably(|uuid| {
                    Input::OperationUpdate(v1::OperationStatus {
                        uuid: Some(v1::Uuid { value: uuid.into() }),
                        ..status
                    })
                });
            }
        }
    }

    fn launch(&mut self, index: usize, group: &LaunchGroup) {
        let free = &mut self.agents[index].free;
        let pod = &group.executor.executor_id.value;
        if !self.pods.contains_key(pod) {
            let resources = Resources::from_proto(&group.executor.resources).unwrap();
            *free = free.checked_sub(&resources).expect("the volume should be free");
            let executor =
                Executor { executor_info: group.executor.clone(), agent_id: agent_id(index) };
            self.pods.insert(pod.clone(), executor);
        }

        for info in &group.task_group.tasks {
            let task = Task::new(info, pod);
            *free = free.checked_sub(&task.resources).expect("the resources should be free");
            assert!(self.tasks.insert(info.task_id.value.clone(), task).is_none());
        }
    }

    fn reconcile(&mut self, id: &v1::TaskId, agent: usize) {
        self.events.push_back(Input::Update(
            match (self.agents[agent].condition, self.tasks.get(&id.value)) {
                (Condition::Gone, _) => status(id, &agent_id(agent), TaskGoneByOperator),
                (Condition::Unreachable, _) => status(id, &agent_id(agent), TaskUnreachable),
                (_, None) => status(id, &agent_id(agent), TaskGone),
                (_, Some(task)) => task.status.clone(),
            },
        ));
    }

    fn send_reliably(&mut self, update: impl FnOnce(Vec<u8>) -> Input) {
        self.serial += 1;
        let uuid = self.serial.to_be_bytes().to_vec();
        self.events
            .push_back(self.unacknowledged.entry(uuid.clone()).or_insert(update(uuid)).clone());
    }
}

fn agent_id(index: usize) -> v1::AgentId {
    v1::AgentId { value: index.to_string() }
}

fn status(task: &v1::TaskId, agent: &v1::AgentId, state: TaskState) -> v1::TaskStatus {
    v1::TaskStatus {
        task_id: task.clone(),
        agent_id: Some(agent.clone()),
        state: state as i32,
        ..Default::default()
    }
}

fn operation_status(
    id: v1::OperationId,
    agent: usize,
    state: OperationState,
) -> v1::OperationStatus {
    v1::OperationStatus {
        operation_id: Some(id),
        agent_id: Some(agent_id(agent)),
        state: state as i32,
        ..Default::default()
    }
}
