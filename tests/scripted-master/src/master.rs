//! The master's answers to calls, and the events that tests can cause.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mezzo_proto::v1::OperationState::{
    OperationFinished, OperationGoneByOperator, OperationUnknown,
};
use mezzo_proto::v1::TaskState::{
    TaskDropped, TaskFailed, TaskGone, TaskGoneByOperator, TaskKilling, TaskLost, TaskRunning,
    TaskUnknown, TaskUnreachable,
};
use mezzo_proto::v1::master::response::get_executors::Executor;
use mezzo_proto::v1::master::response::{GetAgents, GetState, get_agents};
use mezzo_proto::v1::offer::Operation;
use mezzo_proto::v1::scheduler::event::commit_result::{Conflict, conflict};
use mezzo_proto::v1::scheduler::event::{AgentConditions, CommitResult};
use mezzo_proto::v1::scheduler::{Call, Demand, call};
use mezzo_proto::v1::task_status::{Reason, Source};
use mezzo_proto::v1::{self, TaskState, TaskStatus};
use mezzo_types::{
    AgentId, OfferId, ProblemKind, ResourceName, ResourceOperation, Resources, is_terminal,
};

use crate::task::status;
use crate::{Agent, Task, View};

/// Time from a launch or a kill until the task's next step.
const STEP_MS: u64 = 100;

/// An event of the subscription.
pub enum Event {
    Offers(Vec<v1::Offer>),
    InverseOffers(Vec<v1::InverseOffer>),
    InverseRescinded(OfferId),
    Update(TaskStatus),
    OperationUpdate(v1::OperationStatus),
    AgentRemoved(AgentId),
    AgentConditions(AgentConditions),
    CommitResult(CommitResult),
}

/// The settings for a scheduler whose inputs have the type `I`.
pub struct Settings<I> {
    pub role: &'static str,
    /// The wall clock at the time 0.
    pub start_unix_ns: i64,
    /// True if the master says nothing about the tasks of a suspect agent, as after an election.
    pub hides_suspect_tasks: bool,
    /// Maximum number of a task's updates that are sent but not acknowledged. Real agents have 1. A
    /// higher number lets a test dictate the order of the updates of several tasks.
    pub updates_in_flight_max: usize,
    /// Returns the scheduler's input for an event, unless the scheduler ignores that event.
    pub translate: fn(Event) -> Option<I>,
}

/// The master with its agents. Methods name an agent by its position.
pub struct Master<I> {
    pub now_ms: u64,
    pub agents: Vec<Agent>,
    pub tasks: BTreeMap<String, Task>,
    pub pods: BTreeMap<String, Executor>,
    /// Events on their way to the scheduler.
    pub events: VecDeque<I>,
    pub is_suppressed: bool,
    pub accepted_drains: usize,
    pub declined_drains: usize,
    pub demands: Vec<Demand>,
    pub limits_offers: bool,
    /// The quota limit of the role, which cuts each offer.
    pub cpu_limit: Option<f64>,
    /// The guarantee of the role. It is only reported, and changes no offer.
    pub cpu_guarantee: Option<f64>,
    /// The CPUs that the cluster lacks for all guarantees. They are only reported too.
    pub cpu_deficit: Option<f64>,
    /// True if the role is reported as preemptible.
    pub is_preemptible: bool,
    settings: Settings<I>,
    /// The unacknowledged updates of each task that has any, oldest first.
    updates: BTreeMap<String, VecDeque<TaskStatus>>,
    /// The unacknowledged updates of operations.
    operation_updates: Vec<v1::OperationStatus>,
    serial: u64,
}

impl<I> Master<I> {
    /// Returns a master without agents.
    pub fn new(settings: Settings<I>) -> Self {
        Master {
            now_ms: 0,
            agents: Vec::new(),
            tasks: BTreeMap::new(),
            pods: BTreeMap::new(),
            events: VecDeque::new(),
            is_suppressed: false,
            accepted_drains: 0,
            declined_drains: 0,
            demands: Vec::new(),
            limits_offers: false,
            cpu_limit: None,
            cpu_guarantee: None,
            cpu_deficit: None,
            is_preemptible: false,
            settings,
            updates: BTreeMap::new(),
            operation_updates: Vec::new(),
            serial: 0,
        }
    }

    pub fn live_tasks(&self) -> impl Iterator<Item = &Task> {
        self.tasks.values()
    }

    /// Returns the reserved resources that no task uses.
    pub fn unused_reservations(&self) -> Resources {
        self.agents.iter().map(|agent| agent.free.without(&agent.free.unreserved())).sum()
    }

    /// Returns the resources of an agent, free or used.
    pub fn total(&self, agent: usize) -> Resources {
        let tasks = self.live_tasks().filter(|task| task.agent == agent);
        tasks.fold(self.agents[agent].free.clone(), |total, task| &total + &task.resources)
    }

    /// Returns the agent and the size in MiB of each persistent volume, by persistence id.
    pub fn volumes(&self) -> BTreeMap<String, (usize, u64)> {
        let mut volumes = BTreeMap::new();
        for agent in 0..self.agents.len() {
            for resource in self.total(agent).iter() {
                let Some(id) = resource.persistence_id() else { continue };
                let size_mb = Resources::from_iter([resource.clone()]).disk_mb().to_f64() as u64;
                volumes.insert(id.to_owned(), (agent, size_mb));
            }
        }
        volumes
    }

    pub fn used_cpus(&self) -> f64 {
        self.live_tasks().map(|task| task.resources.cpus().to_f64()).sum()
    }

    /// Returns the answer to GET_STATE.
    pub fn state(&self) -> GetState {
        let mut state = GetState::default();
        let missing = self.agents.iter().filter(|agent| agent.is_unreachable && !agent.is_gone);
        state.get_agents.get_or_insert_default().recovered_agents =
            missing.map(Agent::info).collect();

        for (index, agent) in self.agents.iter().enumerate() {
            if agent.is_unreachable || agent.is_gone {
                continue;
            }

            let tasks = Vec::from_iter(self.live_tasks().filter(|task| task.agent == index));
            state.get_agents.get_or_insert_default().agents.push(agent.entry(&self.total(index)));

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

    /// Returns the answer to GET_AGENTS, with the unreachable agents and the conditions.
    pub fn listed_agents(&self) -> GetAgents {
        let mut listed = GetAgents::default();
        for (index, agent) in self.agents.iter().enumerate().filter(|(_, agent)| !agent.is_gone) {
            let entry = agent.entry(&self.total(index));
            if agent.is_unreachable {
                let away = get_agents::Away { agent_info: entry.agent_info, since: None };
                listed.unreachable_agents.push(away);
            } else {
                listed.agents.push(entry);
                listed.conditions.push(agent.condition());
            }
        }
        listed
    }

    /// Returns the next time at which a filter ends or a task moves on.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        let filters = self.agents.iter().map(|agent| agent.refused_until_ms);
        let steps = self.tasks.values().filter_map(|task| task.next_step_ms);
        steps.chain(filters.filter(|end| *end > self.now_ms)).min()
    }

    /// Starts a new stream with the input `subscribed`. The events of the old stream are lost.
    pub fn start_stream(&mut self, subscribed: I) {
        self.events = [subscribed].into();
        self.demands.clear();

        let conditions = self.agents.iter().map(Agent::condition).collect();
        self.send(Event::AgentConditions(AgentConditions { reset: Some(true), conditions }));
        for status in self.operation_updates.clone() {
            self.send(Event::OperationUpdate(status));
        }

        for agent in 0..self.agents.len() {
            self.agents[agent].offer = None;
            self.repeat_updates(agent);
            if self.agents[agent].is_draining {
                self.set_draining(agent, true);
            }
        }
    }

    // Agents

    /// Adds the agent `hostN` with the id `N`. Agents alternate between two racks.
    pub fn join(&mut self, free: Resources) -> &mut Agent {
        let index = self.agents.len();
        self.agents.push(Agent {
            id: v1::AgentId { value: index.to_string() },
            hostname: format!("host{index}"),
            rack: format!("rack{}", index % 2),
            free,
            ..Agent::default()
        });
        &mut self.agents[index]
    }

    /// Lets an agent leave and join under a new id. It loses its tasks and their updates, and keeps
    /// its volumes.
    pub fn rejoin(&mut self, agent: usize) {
        self.set_draining(agent, false);
        for id in self.tasks_on(agent) {
            self.updates.remove(&id);
            self.end_task(&id);
            self.send(Event::Update(status(&id, Some(self.agents[agent].id.clone()), TaskLost)));
        }

        let Agent { id, hostname, architecture, ip, rack, free, .. } =
            std::mem::take(&mut self.agents[agent]);
        self.send(Event::AgentRemoved(id.into()));
        let id = v1::AgentId { value: format!("{agent}-{}", self.next_id()) };
        self.agents[agent] =
            Agent { id, hostname, architecture, ip, rack, free, ..Agent::default() };
    }

    pub fn set_unreachable(&mut self, agent: usize, is_unreachable: bool) {
        self.agents[agent].is_unreachable = is_unreachable;
        self.agents[agent].suspicion = None;
        self.agents[agent].unconfirmed_since = None;
        self.agents[agent].is_shutting_down = false;
        self.announce(agent);
    }

    /// Gives an agent up, as `mezzo mark-agent-gone` does. Only [`rejoin`](Self::rejoin) brings its
    /// volumes back.
    pub fn mark_gone(&mut self, agent: usize) {
        self.set_draining(agent, false);
        self.agents[agent].free = self.total(agent);
        self.agents[agent].is_gone = true;
        self.set_unreachable(agent, false);
        self.send(Event::AgentRemoved((&self.agents[agent].id).into()));
    }

    pub fn suspect(&mut self, agent: usize, spares_allowed: bool) {
        let nanoseconds = self.settings.start_unix_ns + self.now_ms as i64 * 1_000_000;
        let suspicion = self.agents[agent].suspicion.get_or_insert_default();
        suspicion.silent_since.get_or_insert(v1::TimeInfo { nanoseconds });
        suspicion.spares_allowed = Some(spares_allowed);
        self.announce_condition(agent);
    }

    pub fn unconfirm(&mut self, agent: usize) {
        let nanoseconds = self.settings.start_unix_ns + self.now_ms as i64 * 1_000_000;
        self.agents[agent].unconfirmed_since.get_or_insert(v1::TimeInfo { nanoseconds });
        self.announce_condition(agent);
    }

    pub fn set_shutting_down(&mut self, agent: usize, is_shutting_down: bool) {
        self.agents[agent].is_shutting_down = is_shutting_down;
        self.announce_condition(agent);
    }

    pub fn set_problem(&mut self, agent: usize, kind: ProblemKind, message: Option<&str>) {
        self.agents[agent].problems.set(kind, message);
        self.announce_condition(agent);
    }

    /// Ends the suspicion of an agent, and confirms the agent.
    pub fn trust(&mut self, agent: usize) {
        self.agents[agent].suspicion = None;
        self.agents[agent].unconfirmed_since = None;
        self.announce_condition(agent);
        self.repeat_updates(agent);
    }

    pub fn set_deactivated(&mut self, agent: usize, is_deactivated: bool) {
        self.agents[agent].is_deactivated = is_deactivated;
        self.announce_condition(agent);
    }

    pub fn set_draining(&mut self, agent: usize, is_draining: bool) {
        self.agents[agent].is_draining = is_draining;
        self.announce_condition(agent);

        let agent = &self.agents[agent];
        let id = v1::OfferId { value: agent.id.value.clone() };
        let agent_id = Some(agent.id.clone());
        self.send(if is_draining {
            Event::InverseOffers(vec![v1::InverseOffer {
                id,
                agent_id,
                draining: Some(true),
                ..Default::default()
            }])
        } else {
            Event::InverseRescinded((&id).into())
        });
    }

    /// Reports the tasks and the condition of an agent whose fields have changed.
    pub fn announce(&mut self, agent: usize) {
        for id in self.tasks_on(agent) {
            self.reconcile(&id, None);
            if self.agents[agent].is_gone {
                self.tasks.remove(&id);
                self.updates.remove(&id);
            }
        }
        self.repeat_updates(agent);

        if self.agents[agent].is_unreachable {
            self.send(Event::AgentRemoved((&self.agents[agent].id).into()));
        }
        self.agents[agent].refused_until_ms = 0;
        self.announce_condition(agent);
    }

    fn announce_condition(&mut self, agent: usize) {
        self.agents[agent].offer = None;
        let conditions = vec![self.agents[agent].condition()];
        self.send(Event::AgentConditions(AgentConditions { reset: None, conditions }));
    }

    fn find_agent(&self, id: Option<&v1::AgentId>) -> Option<&Agent> {
        self.agents.iter().find(|agent| Some(&agent.id) == id)
    }

    // Tasks

    /// Changes the state of a task.
    pub fn report(&mut self, id: &str, state: TaskState) {
        self.tasks.get_mut(id).unwrap().status.set_state(state);
        self.add_update(self.tasks[id].status.clone());
        if is_terminal(state) {
            self.end_task(id);
        }
    }

    /// Ends a task's process, and reports a slow cleanup. The task's next step follows after
    /// `delay_ms`.
    pub fn delay_exit(&mut self, id: &str, delay_ms: u64) {
        let task = self.tasks.get_mut(id).unwrap();
        task.next_step_ms = Some(self.now_ms + delay_ms);
        task.status.set_state(TaskKilling);

        // The answers to RECONCILE have only the state.
        let mut update = task.status.clone();
        update.set_source(Source::Agent);
        update.set_reason(Reason::ExecutorTerminated);
        update.message = Some("still unmounting".to_owned());
        self.add_update(update);
    }

    fn end_task(&mut self, id: &str) {
        let Some(task) = self.tasks.remove(id) else { return };
        let agent = &mut self.agents[task.agent];
        agent.free += task.resources;
        agent.refused_until_ms = 0;

        if let Some(pod) = &task.pod
            && self.tasks.values().all(|other| other.pod != task.pod)
        {
            let executor = self.pods.remove(pod).unwrap().executor_info;
            agent.free += Resources::from_proto(&executor.resources).unwrap();
        }
        if self.cpu_limit.is_some() {
            self.clear_filters();
        }
    }

    fn add_update(&mut self, mut update: TaskStatus) {
        update.uuid = Some(self.next_id().into_bytes().into());
        let pending = self.updates.entry(update.task_id.value.clone()).or_default();
        pending.push_back(update.clone());
        if pending.len() <= self.settings.updates_in_flight_max {
            self.forward(update);
        }
    }

    fn repeat_updates(&mut self, agent: usize) {
        for id in self.tasks_on(agent) {
            let pending = self.updates.get(&id).cloned().unwrap_or_default();
            for update in pending.into_iter().take(self.settings.updates_in_flight_max) {
                self.forward(update);
            }
        }
    }

    fn forward(&mut self, update: TaskStatus) {
        if self.find_agent(update.agent_id.as_ref()).is_some_and(|agent| !agent.is_silent()) {
            self.send(Event::Update(update));
        }
    }

    /// Returns the tasks of an agent that are live or have unacknowledged updates.
    fn tasks_on(&self, agent: usize) -> BTreeSet<String> {
        let statuses =
            self.tasks.values().map(|task| &task.status).chain(self.updates.values().flatten());
        let on_agent =
            statuses.filter(|status| status.agent_id.as_ref() == Some(&self.agents[agent].id));
        on_agent.map(|status| status.task_id.value.clone()).collect()
    }

    // Offers and calls

    /// Offers the free resources of each agent that can be offered.
    pub fn allocate(&mut self) {
        let role = self.settings.role;
        let cpus_left = self.cpu_limit.map(|limit| (limit - self.used_cpus()).max(0.0));

        let mut offers = Vec::new();
        for agent in 0..self.agents.len() {
            if self.is_suppressed || !self.agents[agent].can_be_offered(self.now_ms) {
                continue;
            }

            let mut resources = self.agents[agent].free.clone();
            if let Some(left) = cpus_left {
                resources = resources.filter(|resource| resource.name != ResourceName::CPUS);
                resources += format!("cpus:{left}").parse::<Resources>().unwrap().allocate(role);
            }
            let id = v1::OfferId { value: self.next_id() };
            offers.push(self.agents[agent].make_offer(id, role, &resources));
        }

        if !offers.is_empty() {
            self.send(Event::Offers(offers));
        }
    }

    /// Returns the agent of an offer that is still valid.
    pub fn agent_of_offer(&self, offer: &v1::OfferId) -> Option<usize> {
        self.agents.iter().position(|agent| agent.offer.as_ref().is_some_and(|(id, _)| id == offer))
    }

    /// Carries out a call of the scheduler.
    pub fn call(&mut self, call: Call) {
        if let Some(accept) = call.accept {
            self.accept(&accept.offer_ids[0], &accept.operations, accept.filters);
        } else if let Some(decline) = call.decline {
            self.accept(&decline.offer_ids[0], &[], decline.filters);
        } else if let Some(commit) = call.commit {
            self.commit(*commit);
        } else if let Some(kill) = call.kill {
            self.kill(&kill.task_id.value);
        } else if let Some(resize) = call.resize {
            self.resize(&resize.task_id.value, resize.resources);
        } else if let Some(acknowledge) = call.acknowledge {
            self.acknowledge(&acknowledge.task_id.value, &acknowledge.uuid);
        } else if let Some(acknowledge) = call.acknowledge_operation_status {
            let uuid = Some(v1::Uuid { value: acknowledge.uuid });
            self.operation_updates.retain(|update| update.uuid != uuid);
        } else if let Some(reconcile) = call.reconcile {
            if reconcile.tasks.is_empty() {
                self.reconcile_all();
            }
            for task in reconcile.tasks {
                self.reconcile(&task.task_id.value, task.agent_id);
            }
        } else if let Some(reconcile) = call.reconcile_operations {
            for operation in reconcile.operations {
                self.reconcile_operation(operation.operation_id, operation.agent_id);
            }
        } else if let Some(list) = call.demand {
            self.limits_offers = list.limit_offers();
            self.demands = list.demands;
        } else if call.accept_inverse_offers.is_some() {
            self.accepted_drains += 1;
        } else if call.decline_inverse_offers.is_some() {
            self.declined_drains += 1;
        } else {
            self.is_suppressed = call.suppress.is_some();
            self.clear_filters();
        }
    }

    fn accept(
        &mut self,
        offer: &v1::OfferId,
        operations: &[Operation],
        filters: Option<v1::Filters>,
    ) {
        let Some(agent) = self.agent_of_offer(offer) else { return self.drop_launches(operations) };
        let (_, offered) = self.agents[agent].offer.take().unwrap();

        for (position, operation) in operations.iter().enumerate() {
            if self.destroys_mounted_volume(operation) || self.repeats_volume(agent, operation) {
                // The later operations may depend on the refused operation.
                self.drop_launches(&operations[position..]);
                break;
            }
            self.apply(agent, operation);
        }

        // A filter covers only the resources that were declined.
        if offered.contains(&self.agents[agent].free) {
            let refusal_ms = (filters.unwrap().refuse_seconds() * 1000.0) as u64;
            self.agents[agent].refused_until_ms = self.now_ms + refusal_ms;
        }
    }

    /// Launches all tasks or none. A success ends the offers of the tasks' agents.
    fn commit(&mut self, commit: call::Commit) {
        let mut cpus_left = self.cpu_limit.map_or(f64::INFINITY, |limit| limit - self.used_cpus());
        let mut conflicts = Vec::new();
        for part in &commit.agents {
            let wanted = committed_resources(part);
            cpus_left -= wanted.cpus().to_f64();

            let reason = match self.find_agent(Some(&part.agent_id)).filter(|it| it.is_active()) {
                None => conflict::Reason::AgentUnavailable,
                Some(agent) if !agent.free.contains(&wanted) => {
                    conflict::Reason::InsufficientResources
                }
                Some(_) if cpus_left < 0.0 => conflict::Reason::Quota,
                Some(_) => continue,
            };
            conflicts.push(Conflict {
                agent_id: part.agent_id.clone(),
                reason: Some(reason as i32),
                message: Some("simulated".to_owned()),
                ..Conflict::default()
            });
        }

        let is_placed = conflicts.is_empty();
        self.send(Event::CommitResult(CommitResult { id: commit.id, conflicts }));
        if !is_placed {
            return;
        }

        for part in &commit.agents {
            let agent = self.agents.iter().position(|agent| agent.id == part.agent_id).unwrap();
            self.agents[agent].offer = None;
            for operation in &part.operations {
                self.apply(agent, operation);
            }
        }
    }

    /// Answers the launches. Pods and other operations get no answer, so that the scheduler has to
    /// ask.
    fn drop_launches(&mut self, operations: &[Operation]) {
        let launches = operations.iter().flat_map(|operation| &operation.launch);
        for task in launches.flat_map(|launch| &launch.task_infos) {
            let agent = Some(task.agent_id.clone());
            self.send(Event::Update(status(&task.task_id.value, agent, TaskDropped)));
        }
    }

    fn destroys_mounted_volume(&self, operation: &Operation) -> bool {
        let Some(destroy) = &operation.destroy else { return false };
        volume_ids(&destroy.volumes).any(|id| self.live_tasks().any(|task| task.has_view(id)))
    }

    fn repeats_volume(&self, agent: usize, operation: &Operation) -> bool {
        let Some(create) = &operation.create else { return false };
        volume_ids(&create.volumes).any(|id| self.has_volume(agent, id))
    }

    fn has_volume(&self, agent: usize, id: &str) -> bool {
        self.total(agent).iter().any(|resource| resource.persistence_id() == Some(id))
    }

    fn can_mount(&self, agent: usize, view: &View) -> bool {
        self.has_volume(agent, &view.volume)
    }

    fn apply(&mut self, agent: usize, operation: &Operation) {
        let agent_id = self.agents[agent].id.clone();
        if let Some(launch) = &operation.launch {
            self.launch(agent, &launch.task_infos, None);
        } else if let Some(group) = &operation.launch_group {
            let pod = &group.executor.executor_id.value;
            self.pods.entry(pod.clone()).or_insert_with(|| {
                self.agents[agent].take(&Resources::from_proto(&group.executor.resources).unwrap());
                Executor { executor_info: group.executor.clone(), agent_id: agent_id.clone() }
            });
            self.launch(agent, &group.task_group.tasks, Some(pod));
        } else {
            let conversions = ResourceOperation::from_proto(operation).unwrap().conversions();
            self.agents[agent].free = self.agents[agent].free.convert(&conversions).unwrap();
        }

        if operation.id.is_some() {
            let update = v1::OperationStatus {
                operation_id: operation.id.clone(),
                agent_id: Some(agent_id),
                state: OperationFinished as i32,
                uuid: Some(v1::Uuid { value: self.next_id().into_bytes().into() }),
                ..Default::default()
            };
            self.operation_updates.push(update.clone());
            self.send(Event::OperationUpdate(update));
        }
    }

    fn launch(&mut self, agent: usize, tasks: &[v1::TaskInfo], pod: Option<&String>) {
        for info in tasks {
            let next_step_ms = Some(self.now_ms + STEP_MS);
            let task = Task { pod: pod.cloned(), next_step_ms, ..Task::new(info, agent) };
            let can_start = task.views.iter().all(|view| self.can_mount(agent, view));
            self.agents[agent].take(&task.resources);
            assert!(
                self.tasks.insert(task.id.clone(), task).is_none(),
                "the id of a task is in use"
            );

            let Agent { refusal, problems, .. } = &self.agents[agent];
            if refusal.is_some() || problems.refusal(true).is_some() {
                self.report(&info.task_id.value, TaskDropped);
            } else if !can_start {
                self.report(&info.task_id.value, TaskFailed);
            }
        }
    }

    fn kill(&mut self, id: &str) {
        let reachable = self.tasks.get_mut(id).filter(|task| !self.agents[task.agent].is_silent());
        let Some(task) = reachable else { return self.reconcile(id, None) };
        if task.status.state() != TaskKilling {
            task.next_step_ms = Some(self.now_ms + STEP_MS);
            self.report(id, TaskKilling);
        }
    }

    /// Resizes a task, unless its command is `rigid`. The agent's free resources are not adjusted.
    fn resize(&mut self, id: &str, resources: Vec<v1::Resource>) {
        if let Some(task) = self.tasks.get_mut(id).filter(|task| task.command != "rigid") {
            task.status.size = Some(Box::new(v1::TaskSize { resources, ..Default::default() }));
            self.report(id, TaskRunning);
        }
    }

    fn acknowledge(&mut self, id: &str, uuid: &[u8]) {
        let Some(pending) = self.updates.get_mut(id) else { return };
        if pending.pop_front_if(|update| update.uuid.as_deref() == Some(uuid)).is_none() {
            return;
        }

        if let Some(next) = pending.get(self.settings.updates_in_flight_max - 1).cloned() {
            self.forward(next);
        } else if pending.is_empty() {
            self.updates.remove(id);
        }
    }

    fn reconcile_all(&mut self) {
        for id in BTreeSet::from_iter(self.tasks.keys().chain(self.updates.keys()).cloned()) {
            self.reconcile(&id, None);
        }
    }

    fn reconcile(&mut self, id: &str, agent_id: Option<v1::AgentId>) {
        let latest =
            self.tasks.get(id).map(|task| &task.status).or_else(|| self.updates.get(id)?.back());
        let agent_id = latest.map_or(agent_id, |latest| latest.agent_id.clone());

        let answer = match (self.find_agent(agent_id.as_ref()), latest) {
            (None, _) => status(id, agent_id, TaskUnknown),
            (Some(agent), _) if agent.is_gone => status(id, agent_id, TaskGoneByOperator),
            (Some(agent), _) if agent.is_unreachable => status(id, agent_id, TaskUnreachable),
            (Some(agent), _) if agent.is_silent() && self.settings.hides_suspect_tasks => return,
            (_, None) => status(id, agent_id, TaskGone),
            (_, Some(latest)) => TaskStatus { uuid: None, ..latest.clone() },
        };
        self.send(Event::Update(answer));
    }

    fn reconcile_operation(&mut self, id: v1::OperationId, agent_id: Option<v1::AgentId>) {
        let is_gone = self.find_agent(agent_id.as_ref()).is_some_and(|agent| agent.is_gone);
        let state = if is_gone { OperationGoneByOperator } else { OperationUnknown };
        self.send(Event::OperationUpdate(v1::OperationStatus {
            operation_id: Some(id),
            agent_id,
            state: state as i32,
            ..Default::default()
        }));
    }

    fn clear_filters(&mut self) {
        for agent in &mut self.agents {
            agent.refused_until_ms = 0;
        }
    }

    fn send(&mut self, event: Event) {
        self.events.extend((self.settings.translate)(event));
    }

    fn next_id(&mut self) -> String {
        self.serial += 1;
        self.serial.to_string()
    }
}

/// Returns the resources that the tasks of a commit need on one agent.
fn committed_resources(part: &call::commit::Agent) -> Resources {
    let launches = part.operations.iter().map(|operation| operation.launch.as_ref().unwrap());
    let tasks = launches.flat_map(|launch| &launch.task_infos);
    tasks.map(|task| Resources::from_proto(&task.resources).unwrap()).sum()
}

/// Returns the persistence ids of the volumes among the resources.
pub fn volume_ids(volumes: &[v1::Resource]) -> impl Iterator<Item = &str> {
    volumes
        .iter()
        .filter_map(|volume| Some(volume.disk.as_ref()?.persistence.as_ref()?.id.as_str()))
}
