//! A master and its agents, as one framework with one role sees them.

use std::collections::{BTreeMap, VecDeque};

use mezzo_apps_core::{Input, QuotaUsage, Quotas};
use mezzo_proto::v1::TaskState::{
    TaskDropped, TaskGone, TaskKilling, TaskUnknown, TaskUnreachable,
};
use mezzo_proto::v1::agent_condition::Suspicion;
use mezzo_proto::v1::master::response::{GetState, get_agents};
use mezzo_proto::v1::scheduler::event::AgentConditions;
use mezzo_proto::v1::scheduler::{Call, Demand};
use mezzo_proto::v1::{self, TaskState};
use mezzo_types::{AgentProblems, ProblemKind, ResourceName, ResourceOperation, Resources};

use crate::task::{Task, status};
use crate::world::START;

pub const ROLE: &str = "apps";
/// The region of the master.
pub const REGION: &str = "home";

#[derive(Default)]
pub struct Agent {
    pub id: v1::AgentId,
    pub free: Resources,
    pub region: Option<&'static str>,
    pub is_unreachable: bool,
    /// True if the agent lacks the volume driver `ebs`.
    pub lacks_driver: bool,
    pub is_draining: bool,
    pub is_shutting_down: bool,
    /// A suspect agent receives no kills, and the master says nothing about its tasks, as after an
    /// election.
    pub suspicion: Option<Suspicion>,
    pub unconfirmed_since: Option<v1::TimeInfo>,
    problems: AgentProblems,
    offer: Option<v1::OfferId>,
    /// End of the decline filter. Freed resources end it early.
    refused_until_ms: u64,
}

impl Agent {
    pub fn is_silent(&self) -> bool {
        self.is_unreachable || self.suspicion.is_some()
    }
}

#[derive(Default)]
pub struct Cluster {
    pub now_ms: u64,
    pub agents: Vec<Agent>,
    pub tasks: BTreeMap<String, Task>,
    /// Events on their way to the scheduler.
    pub events: VecDeque<Input>,
    pub is_suppressed: bool,
    pub declined_drains: usize,
    pub demands: Vec<Demand>,
    pub limits_offers: bool,
    /// The quota limit of the role, which cuts each offer.
    pub cpu_limit: Option<f64>,
    serial: u64,
}

impl Cluster {
    /// Adds the agent `hostN`. Agents alternate between two racks.
    pub fn add_agent(&mut self) {
        let free: Resources = "cpus:16;mem:8192;disk:1000".parse().unwrap();
        let id = v1::AgentId { value: self.next_id() };
        self.agents.push(Agent { id, free: free.allocate(ROLE), ..Agent::default() });
    }

    /// Gives each agent host ports.
    pub fn add_ports(&mut self) {
        for agent in &mut self.agents {
            agent.free += "ports:[31000-31999]".parse::<Resources>().unwrap().allocate(ROLE);
        }
    }

    pub fn live_tasks(&self) -> impl Iterator<Item = &Task> {
        self.tasks.values().filter(|task| task.is_live())
    }

    /// Returns the reserved resources that no task uses.
    pub fn unused_reservations(&self) -> Resources {
        self.agents.iter().map(|agent| agent.free.without(&agent.free.unreserved())).sum()
    }

    fn used_cpus(&self) -> f64 {
        self.live_tasks().map(|task| task.resources.cpus().to_f64()).sum()
    }

    pub fn quotas(&self) -> Quotas {
        let limits = self.cpu_limit.iter().map(|limit| ("cpus".to_owned(), *limit)).collect();
        let consumed = [("cpus".to_owned(), self.used_cpus())].into();
        [(ROLE.to_owned(), QuotaUsage { limits, consumed })].into()
    }

    /// Returns the answer to GET_STATE.
    pub fn state(&self) -> GetState {
        let mut state = GetState::default();
        let missing = self.agents.iter().filter(|agent| agent.is_unreachable);
        state.get_agents.get_or_insert_default().recovered_agents =
            vec![Default::default(); missing.count()];

        for (index, agent) in
            self.agents.iter().enumerate().filter(|(_, agent)| !agent.is_unreachable)
        {
            let tasks = Vec::from_iter(self.live_tasks().filter(|task| task.agent == index));
            let total =
                tasks.iter().fold(agent.free.clone(), |total, task| &total + &task.resources);
            let id = Some(agent.id.clone());
            let hostname = format!("host{index}");
            state.get_agents.get_or_insert_default().agents.push(get_agents::Agent {
                agent_info: v1::AgentInfo { id, hostname, ..Default::default() },
                total_resources: total.unallocated().to_proto(),
                ..Default::default()
            });

            state.get_tasks.get_or_insert_default().tasks.extend(tasks.iter().map(|task| {
                v1::Task {
                    task_id: task.status.task_id.clone(),
                    framework_id: v1::FrameworkId { value: "framework".to_owned() },
                    agent_id: agent.id.clone(),
                    state: task.status.state,
                    statuses: vec![task.status.clone()],
                    discovery: task.discovery.clone(),
                    resources: task.resources.to_proto(),
                    ..Default::default()
                }
            }));
        }
        state
    }

    /// Starts a new stream. The events of the old stream are lost.
    pub fn subscribe(&mut self, framework: &str) {
        self.events =
            [Input::Subscribed { id: framework.into(), region: Some(REGION.to_owned()) }].into();
        self.demands.clear();

        for agent in 0..self.agents.len() {
            self.announce_condition(agent);
            for id in &self.tasks_on(agent) {
                self.forward(id);
            }
            if self.agents[agent].is_draining {
                self.set_draining(agent, true);
            }
        }
    }

    pub fn set_unreachable(&mut self, agent: usize, is_unreachable: bool) {
        self.agents[agent].is_unreachable = is_unreachable;
        self.agents[agent].offer = None;
        self.agents[agent].suspicion = None;
        self.agents[agent].unconfirmed_since = None;
        self.agents[agent].is_shutting_down = false;

        for id in self.tasks_on(agent) {
            self.reconcile(&v1::TaskId { value: id.clone() }, None);
            self.forward(&id);
        }
        if is_unreachable {
            self.events.push_back(Input::AgentRemoved((&self.agents[agent].id).into()));
        }
        self.announce_condition(agent);
    }

    pub fn suspect(&mut self, agent: usize, spares_allowed: bool) {
        let nanoseconds = START.unix_ns + self.now_ms as i64 * 1_000_000;
        let suspicion = self.agents[agent].suspicion.get_or_insert_default();
        suspicion.silent_since.get_or_insert(v1::TimeInfo { nanoseconds });
        suspicion.spares_allowed = Some(spares_allowed);
        self.announce_condition(agent);
    }

    pub fn unconfirm(&mut self, agent: usize) {
        let nanoseconds = START.unix_ns + self.now_ms as i64 * 1_000_000;
        self.agents[agent].unconfirmed_since.get_or_insert(v1::TimeInfo { nanoseconds });
        self.announce_condition(agent);
    }

    /// Ends the suspicion of an agent, and confirms the agent.
    pub fn trust(&mut self, agent: usize) {
        self.agents[agent].suspicion = None;
        self.agents[agent].unconfirmed_since = None;
        self.announce_condition(agent);
        for id in self.tasks_on(agent) {
            self.forward(&id);
        }
    }

    pub fn set_shutting_down(&mut self, agent: usize, is_shutting_down: bool) {
        self.agents[agent].is_shutting_down = is_shutting_down;
        self.announce_condition(agent);
    }

    pub fn set_problem(&mut self, agent: usize, kind: ProblemKind, message: Option<&str>) {
        self.agents[agent].problems.set(kind, message);
        self.announce_condition(agent);
    }

    fn announce_condition(&mut self, agent: usize) {
        let agent = &mut self.agents[agent];
        agent.offer = None;
        let conditions = vec![v1::AgentCondition {
            agent_id: agent.id.clone(),
            suspicion: agent.suspicion,
            shutting_down: Some(agent.is_shutting_down),
            problems: agent.problems.to_proto(),
            unconfirmed_since: agent.unconfirmed_since,
        }];
        self.events.push_back(Input::AgentConditions(AgentConditions { reset: None, conditions }));
    }

    /// Lets an agent leave and join under a new id. It loses its tasks and their updates, and keeps
    /// its volumes.
    pub fn rejoin(&mut self, agent: usize) {
        self.set_draining(agent, false);
        for id in self.tasks_on(agent) {
            let mut task = self.tasks.remove(&id).unwrap();
            if task.is_live() {
                self.agents[agent].free += &task.resources;
            }
            task.status.set_state(TaskState::TaskLost);
            self.events.push_back(Input::Update(task.status));
        }

        self.events.push_back(Input::AgentRemoved((&self.agents[agent].id).into()));
        let id = v1::AgentId { value: self.next_id() };
        let free = self.agents[agent].free.clone();
        self.agents[agent] = Agent { id, free, ..Agent::default() };
    }

    pub fn set_draining(&mut self, agent: usize, is_draining: bool) {
        let agent = &mut self.agents[agent];
        agent.is_draining = is_draining;
        agent.offer = None;

        let id = v1::OfferId { value: agent.id.value.clone() };
        let agent_id = Some(agent.id.clone());
        self.events.push_back(if is_draining {
            Input::InverseOffers(vec![v1::InverseOffer {
                id,
                agent_id,
                draining: Some(true),
                ..Default::default()
            }])
        } else {
            Input::InverseRescinded((&id).into())
        });
    }

    /// Changes the state of a live task.
    pub fn report(&mut self, id: &str, state: TaskState) {
        let uuid = Some(self.next_id().into_bytes().into());
        let task = self.tasks.get_mut(id).unwrap();
        task.status.set_state(state);
        task.updates.push_back(v1::TaskStatus { uuid, ..task.status.clone() });

        if !task.is_live() {
            task.next_step_ms = None;
            self.agents[task.agent].free += &task.resources;
            self.agents[task.agent].refused_until_ms = 0;
            if self.cpu_limit.is_some() {
                for agent in &mut self.agents {
                    agent.refused_until_ms = 0;
                }
            }
        }
        if task.updates.len() == 1 {
            self.forward(id);
        }
    }

    /// Ends a task's process. The task itself ends after a cleanup of `delay_ms`.
    pub fn delay_exit(&mut self, id: &str, delay_ms: u64) {
        let task = self.tasks.get_mut(id).unwrap();
        task.next_step_ms = Some(self.now_ms + delay_ms);
        let plain = v1::TaskStatus { state: TaskKilling as i32, ..task.status.clone() };

        task.status.set_source(v1::task_status::Source::Agent);
        task.status.set_reason(v1::task_status::Reason::ExecutorTerminated);
        task.status.message = Some("still unmounting".to_owned());
        self.report(id, TaskKilling);

        // The answers to RECONCILE have only the state.
        self.tasks.get_mut(id).unwrap().status = plain;
    }

    pub fn next_deadline_ms(&self) -> Option<u64> {
        let filters = self.agents.iter().map(|agent| agent.refused_until_ms);
        let steps = self.tasks.values().filter_map(|task| task.next_step_ms);
        steps.chain(filters.filter(|end| *end > self.now_ms)).min()
    }

    pub fn advance_to(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        let due = self
            .tasks
            .values_mut()
            .filter(|task| task.next_step_ms.is_some_and(|due| due <= now_ms));
        for (id, state) in Vec::from_iter(due.map(|task| (task.id.clone(), task.step(now_ms)))) {
            self.report(&id, state);
        }
    }

    pub fn allocate(&mut self) {
        let mut offers = Vec::new();
        let cpus_left = self.cpu_limit.map(|limit| (limit - self.used_cpus()).max(0.0));
        for (index, agent) in self.agents.iter_mut().enumerate() {
            let is_withheld = self.is_suppressed || agent.refused_until_ms > self.now_ms;
            let is_leaving = agent.is_draining || agent.is_shutting_down;
            if is_withheld || agent.is_silent() || is_leaving || agent.offer.is_some() {
                continue;
            }

            self.serial += 1;
            let mut resources = agent.free.clone();
            if let Some(left) = cpus_left {
                resources = resources.filter(|resource| resource.name != ResourceName::CPUS);
                resources += format!("cpus:{left}").parse::<Resources>().unwrap().allocate(ROLE);
            }

            let text = Some(v1::value::Text { value: format!("rack{}", index % 2) });
            let name = "rack".to_owned();
            let r#type = v1::value::Type::Text as i32;
            offers.push(v1::Offer {
                id: agent.offer.insert(v1::OfferId { value: self.serial.to_string() }).clone(),
                agent_id: agent.id.clone(),
                hostname: format!("host{index}"),
                attributes: vec![v1::Attribute { name, r#type, text, ..Default::default() }],
                resources: resources.to_proto(),
                domain: agent.region.map(domain),
                volume_drivers: Vec::from_iter((!agent.lacks_driver).then(|| "ebs".to_owned())),
                allocation_info: Some(v1::resource::AllocationInfo { role: Some(ROLE.to_owned()) }),
                ..Default::default()
            });
        }

        if !offers.is_empty() {
            self.events.push_back(Input::Offers(offers));
        }
    }

    pub fn call(&mut self, call: Call) {
        if let Some(accept) = call.accept {
            self.accept(&accept.offer_ids[0], &accept.operations, accept.filters);
        } else if let Some(decline) = call.decline {
            self.accept(&decline.offer_ids[0], &[], decline.filters);
        } else if let Some(kill) = call.kill {
            self.kill(&kill.task_id);
        } else if let Some(resize) = call.resize {
            self.resize(&resize.task_id.value, resize.resources);
        } else if let Some(acknowledge) = call.acknowledge {
            let id = acknowledge.task_id.value;
            let Some(task) = self.tasks.get_mut(&id) else { return };
            if task
                .updates
                .pop_front_if(|update| update.uuid.as_ref() == Some(&acknowledge.uuid))
                .is_some()
            {
                self.forward(&id);
            }
        } else if let Some(reconcile) = call.reconcile {
            if reconcile.tasks.is_empty() {
                for id in
                    Vec::from_iter(self.tasks.values().map(|task| task.status.task_id.clone()))
                {
                    self.reconcile(&id, None);
                }
            }
            for task in reconcile.tasks {
                self.reconcile(&task.task_id, task.agent_id);
            }
        } else if let Some(list) = call.demand {
            self.limits_offers = list.limit_offers();
            self.demands = list.demands;
        } else if call.decline_inverse_offers.is_some() {
            self.declined_drains += 1;
        } else {
            self.is_suppressed = call.suppress.is_some();
            for agent in &mut self.agents {
                agent.refused_until_ms = 0;
            }
        }
    }

    /// Resizes a task, unless its command is `rigid`. The agent's free resources are not adjusted.
    fn resize(&mut self, id: &str, resources: Vec<v1::Resource>) {
        if let Some(task) =
            self.tasks.get_mut(id).filter(|task| task.is_live() && task.command != "rigid")
        {
            task.status.size = Some(Box::new(v1::TaskSize { resources, ..Default::default() }));
            self.report(id, TaskState::TaskRunning);
        }
    }

    fn accept(
        &mut self,
        offer: &v1::OfferId,
        operations: &[v1::offer::Operation],
        filters: Option<v1::Filters>,
    ) {
        let tasks = operations
            .iter()
            .flat_map(|operation| &operation.launch)
            .flat_map(|launch| &launch.task_infos);
        let Some(index) = self.agents.iter().position(|agent| agent.offer.as_ref() == Some(offer))
        else {
            let dropped =
                tasks.map(|task| status(&task.task_id, Some(task.agent_id.clone()), TaskDropped));
            self.events.extend(dropped.map(Input::Update));
            return;
        };

        let agent = &mut self.agents[index];
        agent.offer = None;
        agent.refused_until_ms = self.now_ms + (filters.unwrap().refuse_seconds() * 1000.0) as u64;

        for operation in operations.iter().filter(|operation| operation.launch.is_none()) {
            let conversions = ResourceOperation::from_proto(operation).unwrap().conversions();
            agent.free = agent.free.convert(&conversions).unwrap();
        }
        for task in tasks.map(|info| Task::new(info, index, self.now_ms + 100)) {
            agent.free =
                agent.free.checked_sub(&task.resources).expect("the resources must be free");
            self.tasks.insert(task.id.clone(), task);
        }
    }

    fn kill(&mut self, id: &v1::TaskId) {
        match self.tasks.get_mut(&id.value) {
            Some(task) if task.is_live() && !self.agents[task.agent].is_silent() => {
                task.next_step_ms = Some(self.now_ms + 100);
                self.report(&id.value, TaskKilling);
            }
            _ => self.reconcile(id, None),
        }
    }

    fn reconcile(&mut self, id: &v1::TaskId, agent_id: Option<v1::AgentId>) {
        let task = self.tasks.get(&id.value);
        let agent_id = task.map_or(agent_id, |task| task.status.agent_id.clone());
        let agent = self.agents.iter().find(|agent| Some(&agent.id) == agent_id.as_ref());
        self.events.push_back(Input::Update(match (agent, task) {
            (None, _) => status(id, agent_id, TaskUnknown),
            (Some(agent), _) if agent.is_unreachable => status(id, agent_id, TaskUnreachable),
            (Some(agent), _) if agent.suspicion.is_some() => return,
            (_, None) => status(id, agent_id, TaskGone),
            (_, Some(task)) => task.status.clone(),
        }));
    }

    /// Sends a task's oldest update, or forgets the task after its last update.
    fn forward(&mut self, id: &str) {
        let task = &self.tasks[id];
        if task.updates.is_empty() && !task.is_live() {
            self.tasks.remove(id);
        } else if !self.agents[task.agent].is_silent() {
            self.events.extend(task.updates.front().cloned().map(Input::Update));
        }
    }

    fn tasks_on(&self, agent: usize) -> Vec<String> {
        self.tasks.values().filter(|task| task.agent == agent).map(|task| task.id.clone()).collect()
    }

    fn next_id(&mut self) -> String {
        self.serial += 1;
        self.serial.to_string()
    }
}

fn domain(region: &str) -> v1::DomainInfo {
    let mut domain = v1::DomainInfo::default();
    region.clone_into(&mut domain.fault_domain.get_or_insert_default().region.name);
    domain
}
