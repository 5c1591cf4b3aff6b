//! A read-only copy of the agent's state, updated by the core's effects, so that reads never wait
//! for the event loop.

mod containers;
mod history;
mod overview;
mod visibility;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use mezzo_access::Caller;
use mezzo_agent_containerizer::isolators::memory_bytes;
use mezzo_agent_core::{ExecutorPhase, ExecutorView, TaskStage, TaskView, ViewChange};
use mezzo_legacy_json::allocation_role;
use mezzo_proto::v1::agent::response::{
    GetExecutors, GetFrameworks, GetTasks, get_executors, get_frameworks,
};
use mezzo_proto::{memory_of, v1};
use mezzo_types::{
    ContainerId, EARLIER_STATUSES_BYTES_MAX, ExecutorId, FrameworkId, Resources, STATUSES_MAX,
    TaskId, Uuid16, is_in_pod, is_pod, status_bytes, user_of,
};
use parking_lot::RwLock;
use tokio::sync::watch;

use history::History;
pub(crate) use overview::{Executor, Overview, WaitingTask};
pub(crate) use visibility::Viewer;

use crate::meter::MeterTarget;

/// Maximum number of completed tasks that the view keeps for the API. A task is completed once its
/// terminal status update is acknowledged.
const COMPLETED_TASKS_MAX: usize = 1_000;
/// Maximum memory of the history of completed tasks, in bytes.
const COMPLETED_BYTES_MAX: usize = 64 << 20;
/// Maximum number of ended executors in the history (Mesos: 150 per framework).
const COMPLETED_EXECUTORS_MAX: usize = 150;
/// Memory limit for completed executors.
const COMPLETED_EXECUTORS_BYTES_MAX: usize = 32 << 20;
/// Maximum number of completed frameworks that the view keeps for the API. Mesos also keeps 50.
const COMPLETED_FRAMEWORKS_MAX: usize = 50;

/// A read-only copy of the agent's state, from which the API answers GET_TASKS and similar calls.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    state: Arc<RwLock<State>>,
}

#[derive(Debug)]
struct State {
    agent: Option<Box<v1::AgentInfo>>,
    registered_term: Option<u64>,
    /// The active drain and its start time. Cleared once the agent has no frameworks or operations
    /// left.
    drain: Option<(v1::DrainConfig, i64)>,
    frameworks: BTreeMap<FrameworkId, Arc<v1::FrameworkInfo>>,
    completed_frameworks: VecDeque<Arc<v1::FrameworkInfo>>,
    tasks: BTreeMap<(FrameworkId, TaskId), Entry>,
    completed: History<Entry>,
    /// Running executors. Command tasks have no entry.
    executors: BTreeMap<(FrameworkId, ExecutorId), Box<ExecutorView>>,
    completed_executors: History<Box<ExecutorView>>,
    /// The agent's resources, with all operations applied.
    total: Resources,
    operations: BTreeMap<Uuid16, Box<v1::Operation>>,
}

impl Default for State {
    fn default() -> Self {
        State {
            agent: None,
            registered_term: None,
            drain: None,
            frameworks: BTreeMap::new(),
            completed_frameworks: VecDeque::new(),
            tasks: BTreeMap::new(),
            completed: History::new(COMPLETED_TASKS_MAX, COMPLETED_BYTES_MAX),
            executors: BTreeMap::new(),
            completed_executors: History::new(
                COMPLETED_EXECUTORS_MAX,
                COMPLETED_EXECUTORS_BYTES_MAX,
            ),
            total: Resources::default(),
            operations: BTreeMap::new(),
        }
    }
}

#[derive(Debug)]
struct Entry {
    task: Box<TaskView>,
    statuses: VecDeque<v1::TaskStatus>,
    stage: watch::Sender<TaskStage>,
}

/// Several frameworks have a task with the requested id.
#[derive(Debug)]
pub(crate) struct AmbiguousTaskId;

/// A task's location, for reading its files.
#[derive(Clone, Debug)]
pub(crate) struct TaskLocation {
    pub(crate) framework: FrameworkId,
    pub(crate) task: TaskId,
    /// The executor that owns the sandbox; the task's own id for a command task.
    pub(crate) executor: ExecutorId,
    pub(crate) container: Option<ContainerId>,
    pub(crate) role: String,
    /// Tracks the task's stage; closed once the task is forgotten.
    pub(crate) stage: watch::Receiver<TaskStage>,
}

/// The container of an executor or a command task.
#[derive(Debug)]
pub(crate) struct KnownContainer {
    pub(crate) framework: FrameworkId,
    /// A command task is its own executor.
    pub(crate) executor: ExecutorId,
    pub(crate) container: ContainerId,
    /// The container's user, if it overrides the framework's user.
    pub(crate) user: Option<String>,
    pub(crate) role: String,
}

/// Counts of tasks, executors and resources, for metrics.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) registered: bool,
    pub(crate) frameworks: usize,
    pub(crate) executors: ExecutorCounts,
    /// Number of non-terminal tasks by latest state.
    pub(crate) tasks: BTreeMap<v1::TaskState, usize>,
    /// Resources of tasks that have not ended.
    pub(crate) used: mezzo_types::Quantities,
    pub(crate) total: mezzo_types::Quantities,
}

/// Number of executors by phase. A command task counts as its own executor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ExecutorCounts {
    pub(crate) registering: usize,
    pub(crate) running: usize,
    pub(crate) terminating: usize,
}

impl ExecutorCounts {
    fn count_task(&mut self, state: v1::TaskState) {
        match state {
            v1::TaskState::TaskStaging | v1::TaskState::TaskStarting => self.registering += 1,
            v1::TaskState::TaskKilling => self.terminating += 1,
            _ => self.running += 1,
        }
    }

    fn count(&mut self, phase: ExecutorPhase) {
        match phase {
            ExecutorPhase::Registering | ExecutorPhase::Recovering => self.registering += 1,
            ExecutorPhase::Subscribed => self.running += 1,
            ExecutorPhase::Terminating => self.terminating += 1,
        }
    }
}

impl View {
    pub(crate) fn apply(&self, change: ViewChange) {
        let mut state = self.state.write();
        match change {
            ViewChange::Agent(info) => state.agent = Some(info),
            ViewChange::Registered(term) => state.registered_term = term,
            // This key verifies the tokens that the master issues to API callers. It is a secret,
            // so it is not stored in the view, from which the API answers requests.
            ViewChange::TokenKey(_) => {}
            ViewChange::Drain(drain) => state.drain = drain,
            ViewChange::Framework(id, mut info) => {
                // The view shares the description with the core, unless it must differ.
                if info.capabilities.iter().any(mezzo_legacy_json::is_hidden_capability) {
                    mezzo_legacy_json::hide_capabilities(Arc::make_mut(&mut info));
                }

                if state.framework_user(&id).as_ref() != Some(&info.user) {
                    state.forget_history_of_other_users(&id, &info.user);
                }
                state.frameworks.insert(id, info);
            }
            ViewChange::FrameworkGone(id) => {
                if let Some(info) = state.frameworks.remove(&id) {
                    state.completed_frameworks.retain(|old| old.id != info.id);
                    push_bounded(&mut state.completed_frameworks, info, COMPLETED_FRAMEWORKS_MAX);
                }
            }
            ViewChange::Task(task) => state.put_task(task),
            ViewChange::TaskGone(framework, task) => {
                if let Some(entry) = state.tasks.remove(&(framework, task)) {
                    state.add_to_history(entry);
                }
            }
            ViewChange::Executor(executor) => {
                let key = (executor.framework_id.clone(), executor.executor_id.clone());
                state.executors.insert(key, executor);
            }
            ViewChange::ExecutorGone(framework, executor) => {
                if let Some(executor) = state.executors.remove(&(framework, executor)) {
                    let bytes = memory_of(&*executor.info);
                    let user = state.framework_user(&executor.framework_id);
                    state.completed_executors.push(executor, bytes, user);
                }
            }
            ViewChange::Total(total) => state.total = *total,
            ViewChange::Operation(operation) => {
                if let Some(uuid) = Uuid16::from_slice(&operation.uuid.value) {
                    state.operations.insert(uuid, operation);
                }
            }
            ViewChange::OperationGone(uuid) => {
                state.operations.remove(&uuid);
            }
        }

        // As in Mesos, a drain is over when no frameworks or operations remain.
        if state.frameworks.is_empty() && state.operations.is_empty() {
            state.drain = None;
        }
    }

    /// Returns the operations whose terminal status has not been acknowledged.
    pub(crate) fn operations(&self) -> Vec<v1::Operation> {
        self.state.read().operations.values().map(|operation| (**operation).clone()).collect()
    }

    /// Returns the active drain and its start time, in nanoseconds since the epoch.
    pub(crate) fn drain(&self) -> Option<(v1::DrainConfig, i64)> {
        self.state.read().drain
    }

    pub(crate) fn executor_container(
        &self,
        key: &(FrameworkId, ExecutorId),
    ) -> Option<ContainerId> {
        Some(self.state.read().executors.get(key)?.container.clone())
    }

    /// Returns the executors that use the v0 protocol.
    pub(crate) fn v0_executors(&self) -> Vec<ExecutorView> {
        let state = self.state.read();
        let executors = state.executors.values().filter(|executor| executor.upid.is_some());
        executors.map(|executor| (**executor).clone()).collect()
    }

    pub(crate) fn agent(&self) -> Option<v1::AgentInfo> {
        self.state.read().agent.as_deref().cloned()
    }

    /// Finds the latest run of a task. Without `framework`, the task id must be unique. Considers a
    /// task only if the caller may view it or read its files.
    ///
    /// # Errors
    /// Fails if several frameworks have a task with this id.
    pub(crate) fn locate(
        &self,
        caller: &Caller,
        framework: Option<&FrameworkId>,
        task: &TaskId,
    ) -> Result<Option<TaskLocation>, AmbiguousTaskId> {
        let viewer = self.seen_by(caller);
        let state = self.state.read();
        let matches = |entry: &&Entry| {
            entry.task.task_id == *task
                && framework.is_none_or(|wanted| entry.task.framework_id == *wanted)
                && viewer.may_locate(&state, entry)
        };
        let active: Vec<&Entry> = state.tasks.values().filter(matches).collect();
        let found: Vec<&Entry> = if active.is_empty() {
            state.completed.iter().rev().filter(matches).collect()
        } else {
            active
        };

        let Some(first) = found.first() else { return Ok(None) };
        let owner = &first.task.framework_id;
        if found.iter().any(|entry| entry.task.framework_id != *owner) {
            return Err(AmbiguousTaskId);
        }

        // A queued task of a pod has no sandbox yet, and its files will not be in the pod's.
        let has_sandbox = first.task.has_own_container() || !is_in_pod(&first.task.info);
        Ok(Some(TaskLocation {
            framework: owner.clone(),
            task: task.clone(),
            executor: first.executor_id(),
            container: if has_sandbox { first.task.container.clone() } else { None },
            role: first.role().to_owned(),
            stage: first.stage.subscribe(),
        }))
    }

    /// Returns all known containers, including ended containers.
    pub(crate) fn known_containers(&self) -> Vec<KnownContainer> {
        let state = self.state.read();
        let task_container = |entry: &Entry| {
            let TaskView { framework_id, container, executor_id, info, .. } = &*entry.task;
            if executor_id.is_some() {
                return None;
            }
            Some(KnownContainer {
                executor: entry.executor_id(),
                framework: framework_id.clone(),
                container: container.clone()?,
                role: entry.role().to_owned(),
                user: info.command.as_ref().and_then(|command| command.user.clone()),
            })
        };

        let executor_container = |executor: &ExecutorView| KnownContainer {
            framework: executor.framework_id.clone(),
            executor: executor.executor_id.clone(),
            container: executor.container.clone(),
            role: executor.role.clone(),
            user: executor.info.command.as_ref().and_then(|command| command.user.clone()),
        };

        let tasks = state.tasks.values().chain(state.completed.iter()).filter_map(task_container);
        let executors = state.executors.values().chain(state.completed_executors.iter());
        tasks.chain(executors.map(|executor| executor_container(executor))).collect()
    }

    pub(crate) fn tasks(&self) -> GetTasks {
        self.state.read().tasks()
    }

    pub(crate) fn executors(&self) -> GetExecutors {
        let state = self.state.read();
        let to_proto =
            |executor: Executor| get_executors::Executor { executor_info: executor.info };
        GetExecutors {
            executors: state.executors().map(to_proto).collect(),
            completed_executors: state.completed_executors().map(to_proto).collect(),
        }
    }

    pub(crate) fn frameworks(&self) -> GetFrameworks {
        self.state.read().frameworks()
    }

    /// Returns the running command tasks and executors whose resource usage can be measured. If
    /// `only` names a task, returns only the entry for that task's container.
    pub(crate) fn meter_targets(&self, only: Option<&(FrameworkId, TaskId)>) -> Vec<MeterTarget> {
        let state = self.state.read();
        let Some(key) = only else {
            return state.meter_targets(0..usize::MAX);
        };

        let Some(entry) = state.tasks.get(key) else { return Vec::new() };
        match &entry.task.executor_id {
            Some(executor) if !is_in_pod(&entry.task.info) => {
                let executor = state.executors.get(&(key.0.clone(), executor.clone()));
                // The task shares its executor's container, so report the usage of that container
                // under the task's id.
                let target = executor.map(|executor| MeterTarget {
                    task: key.1.clone(),
                    ..executor_meter_target(executor)
                });
                target.into_iter().collect()
            }
            _ => entry.meter_target().into_iter().collect(),
        }
    }

    /// Returns the number of tasks and executors.
    pub(crate) fn workload_count(&self) -> usize {
        let state = self.state.read();
        state.tasks.len() + state.executors.len()
    }

    /// Returns the measurable containers among a range of the tasks and executors.
    pub(crate) fn meter_targets_in(&self, positions: Range<usize>) -> Vec<MeterTarget> {
        self.state.read().meter_targets(positions)
    }

    pub(crate) fn counts(&self) -> Counts {
        let state = self.state.read();
        let mut counts = Counts {
            registered: state.registered_term.is_some(),
            frameworks: state.frameworks.len(),
            ..Counts::default()
        };

        let quantities = |resources: &[v1::Resource]| {
            mezzo_types::Resources::from_proto(resources).unwrap_or_default().quantities()
        };
        if let Some(agent) = &state.agent {
            counts.total = quantities(&agent.resources);
        }

        for entry in state.tasks.values().filter(|entry| entry.task.stage != TaskStage::Ended) {
            let newest = entry.task.status.as_ref().map(|status| status.state());
            let state = newest.unwrap_or(v1::TaskState::TaskStaging);
            *counts.tasks.entry(state).or_default() += 1;
            if entry.task.executor_id.is_none() {
                counts.executors.count_task(state);
            }
        }
        for executor in state.executors.values() {
            counts.executors.count(executor.phase);
        }

        counts.used = state.used().non_revocable().quantities();
        counts
    }
}

impl State {
    /// The positions count the tasks, and then the executors.
    fn meter_targets(&self, positions: Range<usize>) -> Vec<MeterTarget> {
        let tasks = self.tasks.values().take(positions.end).skip(positions.start);
        let mut targets = Vec::from_iter(tasks.filter_map(Entry::meter_target));
        for (position, executor) in (self.tasks.len()..positions.end).zip(self.executors.values()) {
            // A pod has no process to measure.
            if position >= positions.start && !is_pod(&executor.info) {
                targets.push(executor_meter_target(executor));
            }
        }
        targets
    }

    fn tasks(&self) -> GetTasks {
        let mut response = GetTasks::default();
        for entry in self.tasks.values() {
            let list = match entry.task.stage {
                TaskStage::Ended => &mut response.terminated_tasks,
                _ if entry.task.waiting => &mut response.queued_tasks,
                TaskStage::Launching | TaskStage::Running => &mut response.launched_tasks,
            };
            list.push(entry.to_proto());
        }
        response.completed_tasks = self.completed.iter().map(Entry::to_proto).collect();
        response
    }

    /// Returns the running executors, including synthetic executors for command tasks.
    fn executors(&self) -> impl Iterator<Item = Executor> {
        let running = self.executors.values().map(|executor| Executor::of(executor));
        running.chain(self.tasks.values().filter_map(Entry::executor))
    }

    fn completed_executors(&self) -> impl Iterator<Item = Executor> {
        let completed = self.completed_executors.iter().map(|executor| Executor::of(executor));
        completed.chain(self.completed.iter().filter_map(Entry::executor))
    }

    fn frameworks(&self) -> GetFrameworks {
        let framework = |info: &Arc<v1::FrameworkInfo>| get_frameworks::Framework {
            framework_info: (**info).clone(),
        };
        GetFrameworks {
            frameworks: self.frameworks.values().map(framework).collect(),
            completed_frameworks: self.completed_frameworks.iter().map(framework).collect(),
        }
    }

    /// Sums the resources of non-terminal tasks and of executors.
    fn used(&self) -> Resources {
        let active = self.tasks.values().filter(|entry| entry.task.stage != TaskStage::Ended);
        let tasks = active.map(|entry| &entry.task.info.resources);
        let executors = self.executors.values().map(|executor| &executor.info.resources);
        tasks.chain(executors).map(|list| Resources::from_proto(list).unwrap_or_default()).sum()
    }

    /// Adds a task to the history of completed tasks.
    fn add_to_history(&mut self, mut entry: Entry) {
        entry.stage.send_replace(TaskStage::Ended);
        entry.task.stage = TaskStage::Ended;
        let bytes = entry.bytes();
        let user = self.framework_user(&entry.task.framework_id);
        self.completed.push(entry, bytes, user);
    }

    /// Returns the user of a framework that has tasks or executors on the agent.
    fn framework_user(&self, id: &FrameworkId) -> Option<String> {
        self.frameworks.get(id).map(|info| info.user.clone())
    }

    /// Forgets the history of earlier frameworks with this id and another user. The ACLs are
    /// checked against the user found under a framework's id, so that history would otherwise pass
    /// to `user`.
    fn forget_history_of_other_users(&mut self, id: &FrameworkId, user: &str) {
        self.completed.remove_of_other_users(user, |entry| entry.task.framework_id == *id);
        self.completed_executors
            .remove_of_other_users(user, |executor| executor.framework_id == *id);
        self.completed_frameworks.retain(|old| {
            old.user == user || old.id.as_ref().is_none_or(|old| old.value != id.as_str())
        });
    }

    fn put_task(&mut self, task: Box<TaskView>) {
        let key = (task.framework_id.clone(), task.task_id.clone());
        match self.tasks.get_mut(&key) {
            Some(entry) => {
                entry
                    .stage
                    .send_if_modified(|stage| std::mem::replace(stage, task.stage) != task.stage);
                entry.task = task;
                entry.record_status();
            }
            None => {
                let stage = watch::Sender::new(task.stage);
                let mut entry = Entry { task, statuses: VecDeque::new(), stage };
                entry.record_status();
                self.tasks.insert(key, entry);
            }
        }
    }
}

impl Entry {
    fn role(&self) -> &str {
        allocation_role(&self.task.info.resources)
    }

    fn record_status(&mut self) {
        let Some(status) = &self.task.status else { return };
        if self.statuses.back().is_none_or(|last| last.uuid != status.uuid) {
            push_bounded(&mut self.statuses, (**status).clone(), STATUSES_MAX);
        }
        while self.earlier_status_bytes() > EARLIER_STATUSES_BYTES_MAX {
            self.statuses.pop_front();
        }
    }

    fn earlier_status_bytes(&self) -> usize {
        self.statuses.iter().rev().skip(1).map(status_bytes).sum()
    }

    fn bytes(&self) -> usize {
        memory_of(&*self.task.info) + self.statuses.iter().map(memory_of).sum::<usize>()
    }

    fn to_proto(&self) -> v1::Task {
        let info = &self.task.info;
        let newest = self.task.status.as_deref();
        v1::Task {
            name: info.name.clone(),
            task_id: info.task_id.clone(),
            framework_id: (&self.task.framework_id).into(),
            executor_id: Some((&self.executor_id()).into()),
            agent_id: info.agent_id.clone(),
            state: newest.map_or(v1::TaskState::TaskStaging as i32, |status| status.state),
            resources: info.resources.clone(),
            statuses: self.statuses.iter().cloned().collect(),
            status_update_state: newest.map(|status| status.state),
            status_update_uuid: newest.and_then(|status| status.uuid.clone()),
            labels: info.labels.clone(),
            discovery: info.discovery.clone(),
            container: info.container.clone(),
            health_check: info.health_check.clone(),
            kill_policy: info.kill_policy,
            user: user_of(info).map(str::to_owned),
            limits: info.limits.clone(),
            in_pod: is_in_pod(info).then_some(true),
        }
    }

    /// Returns the executor id. For a command task, this is the task id.
    fn executor_id(&self) -> ExecutorId {
        let from_task_id = || ExecutorId::new(self.task.task_id.as_str());
        self.task.executor_id.clone().unwrap_or_else(from_task_id)
    }

    /// Returns an executor entry for a command task, which has no real executor. The entry is built
    /// from the task's own fields, because Mesos' API shows an executor for every task. Returns
    /// `None` if the task has a real executor.
    fn executor(&self) -> Option<Executor> {
        if self.task.executor_id.is_some() {
            return None;
        }

        let info = &self.task.info;
        #[expect(deprecated, reason = "Mesos sets `source`, and tools read it")]
        let info = v1::ExecutorInfo {
            executor_id: v1::ExecutorId { value: self.task.task_id.to_string() },
            source: Some(self.task.task_id.to_string()),
            framework_id: Some((&self.task.framework_id).into()),
            name: Some(format!("Command Executor (Task: {})", self.task.task_id)),
            command: info.command.clone(),
            resources: info.resources.clone(),
            labels: info.labels.clone(),
            discovery: info.discovery.clone(),
            container: info.container.clone(),
            ..v1::ExecutorInfo::default()
        };
        Some(Executor { info, own_resources: Resources::default() })
    }

    fn meter_target(&self) -> Option<MeterTarget> {
        if self.task.stage == TaskStage::Ended || !self.task.has_own_container() {
            return None;
        }

        let info = &self.task.info;
        let resources = mezzo_types::Resources::from_proto(&info.resources).unwrap_or_default();
        let cpus = resources.cpus().to_f64();
        let limit = info.limits.get("cpus").map_or(cpus, |limit| limit.value);
        let status = self.task.status.as_ref();

        Some(MeterTarget {
            framework: self.task.framework_id.clone(),
            task: self.task.task_id.clone(),
            name: info.name.clone(),
            source: self.task.task_id.to_string(),
            role: self.role().to_owned(),
            container: self.task.container.clone()?,
            user: info.command.as_ref().and_then(|command| command.user.clone()),
            status: status.and_then(|status| status.container_status.clone()),
            cpus,
            cpus_limit: limit.is_finite().then_some(limit),
            memory_bytes: memory_bytes(resources.mem_mb()),
            bandwidth: info.container.as_ref().and_then(|container| container.bandwidth),
        })
    }
}

/// Describes an executor's container for the meter. The usage includes the executor's tasks.
fn executor_meter_target(executor: &ExecutorView) -> MeterTarget {
    let cpus = executor.resources.cpus().to_f64();
    MeterTarget {
        framework: executor.framework_id.clone(),
        // `MeterTarget` has no field for an executor id, so the executor id goes into the field
        // `task`.
        task: TaskId::new(executor.executor_id.as_str()),
        name: executor.info.name.clone().unwrap_or_default(),
        #[expect(
            deprecated,
            reason = "Mesos tools still identify executors by the deprecated `source` field"
        )]
        source: executor.info.source.clone().unwrap_or_default(),
        role: if executor.role.is_empty() { "*".to_owned() } else { executor.role.clone() },
        container: executor.container.clone(),
        user: executor.info.command.as_ref().and_then(|command| command.user.clone()),
        status: Some(v1::ContainerStatus {
            container_id: Some(executor.container.to_proto()),
            executor_pid: executor.pid.and_then(|pid| u32::try_from(pid).ok()),
            ..v1::ContainerStatus::default()
        }),
        cpus,
        cpus_limit: Some(cpus),
        memory_bytes: memory_bytes(executor.resources.mem_mb()),
        bandwidth: executor.info.container.as_ref().and_then(|container| container.bandwidth),
    }
}

fn push_bounded<T>(queue: &mut VecDeque<T>, item: T, max: usize) {
    if queue.len() == max {
        queue.pop_front();
    }
    queue.push_back(item);
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    fn put_task(view: &View, framework: &str, stage: TaskStage, state: v1::TaskState) {
        let status = v1::TaskStatus {
            state: state as i32,
            uuid: Some(vec![state as u8; 16].into()),
            ..Default::default()
        };
        view.apply(ViewChange::Task(Box::new(TaskView {
            framework_id: framework.into(),
            task_id: "t".into(),
            executor_id: None,
            info: Arc::default(),
            container: Some(format!("c-{framework}").into()),
            pid: None,
            stage,
            waiting: false,
            status: Some(Box::new(status)),
        })));
    }

    fn anonymous() -> Caller {
        Caller::new(None, Arc::default())
    }

    #[test]
    fn a_task_moves_from_launched_to_completed() {
        let view = View::default();
        put_task(&view, "f", TaskStage::Launching, v1::TaskState::TaskStarting);
        let location = view.locate(&anonymous(), None, &"t".into()).unwrap().unwrap();
        assert_eq!(*location.stage.borrow(), TaskStage::Launching);

        put_task(&view, "f", TaskStage::Running, v1::TaskState::TaskRunning);
        put_task(&view, "f", TaskStage::Running, v1::TaskState::TaskRunning);
        assert_eq!(*location.stage.borrow(), TaskStage::Running);
        let tasks = view.tasks();
        assert_eq!(tasks.launched_tasks[0].statuses.len(), 2);
        assert_eq!(view.counts().tasks[&v1::TaskState::TaskRunning], 1);
        assert_eq!(view.meter_targets(None).len(), 1);

        put_task(&view, "f", TaskStage::Ended, v1::TaskState::TaskFinished);
        assert_eq!(view.tasks().terminated_tasks.len(), 1);
        assert!(view.counts().tasks.is_empty() && view.meter_targets(None).is_empty());

        view.apply(ViewChange::TaskGone("f".into(), "t".into()));
        assert_eq!(view.tasks().completed_tasks.len(), 1);
        assert_eq!(*location.stage.borrow(), TaskStage::Ended);
    }

    #[test]
    fn limits_memory_of_earlier_statuses() {
        let view = View::default();
        put_task(&view, "f", TaskStage::Running, v1::TaskState::TaskRunning);
        let mut task = view.state.read().tasks.values().next().unwrap().task.clone();
        for uuid in 0..16 {
            let status = task.status.as_mut().unwrap();
            status.uuid = Some(vec![uuid; 16].into());
            status.labels = Some(v1::Labels { labels: vec![v1::Label::default(); 1000] });
            view.apply(ViewChange::Task(task.clone()));
        }
        assert_eq!(view.tasks().launched_tasks[0].statuses.len(), 1);
    }

    /// Simulates an attack on the agent's memory: many tasks send large status updates and then
    /// end, so that they fill the history of completed tasks.
    #[test]
    fn history_is_bounded_in_bytes() {
        const LARGE: usize = 3 << 20;
        let view = View::default();
        for task in 0..40 {
            for uuid in 0..4 {
                let status = v1::TaskStatus {
                    uuid: Some(vec![uuid; 16].into()),
                    message: Some("m".repeat(LARGE)),
                    ..Default::default()
                };
                view.apply(ViewChange::Task(Box::new(TaskView {
                    framework_id: "f".into(),
                    task_id: task.to_string().into(),
                    executor_id: None,
                    info: Arc::default(),
                    container: None,
                    pid: None,
                    stage: TaskStage::Running,
                    waiting: false,
                    status: Some(Box::new(status)),
                })));
            }
            view.apply(ViewChange::TaskGone("f".into(), task.to_string().into()));
        }

        let completed = view.tasks().completed_tasks;
        assert!(completed.iter().all(|task| task.statuses.len() == 1));
        assert_eq!(completed.len(), COMPLETED_BYTES_MAX / LARGE);
        let is_known =
            |id: &str| view.locate(&anonymous(), None, &id.into()).is_ok_and(|task| task.is_some());
        assert!(is_known("39") && !is_known("0"));
    }

    /// Simulates an attack: a framework fills the history with tasks of one id, and then asks for a
    /// file of that task. A slow lookup would stall the event loop, because the lookup holds the
    /// view's lock.
    #[test]
    fn locates_reused_task_id_in_linear_time() {
        let view = View::default();
        for _ in 0..COMPLETED_TASKS_MAX {
            put_task(&view, "f", TaskStage::Ended, v1::TaskState::TaskFinished);
            view.apply(ViewChange::TaskGone("f".into(), "t".into()));
        }

        let template = view.state.read().completed.iter().next().unwrap().task.clone();
        for id in 0..16_000 {
            let mut task = template.clone();
            task.task_id = id.to_string().into();
            task.container = None;
            view.apply(ViewChange::Task(task));
        }

        let start = Instant::now();
        for _ in 0..100 {
            assert!(view.locate(&anonymous(), None, &"t".into()).unwrap().is_some());
            assert!(start.elapsed() < Duration::from_secs(10), "the lookups are too slow");
        }
    }

    #[test]
    fn shows_drain_until_no_framework_remains() {
        let view = View::default();
        let drain = || view.apply(ViewChange::Drain(Some((v1::DrainConfig::default(), 5))));
        drain();
        assert_eq!(view.drain(), None, "the drain must end at once on an idle agent");

        view.apply(ViewChange::Framework("f".into(), Arc::default()));
        drain();
        put_task(&view, "f", TaskStage::Running, v1::TaskState::TaskRunning);
        assert_eq!(view.drain(), Some((v1::DrainConfig::default(), 5)));

        view.apply(ViewChange::TaskGone("f".into(), "t".into()));
        view.apply(ViewChange::FrameworkGone("f".into()));
        assert_eq!(view.drain(), None);

        // A launch that arrives after the drain adds its framework to the view again, even if the
        // launch is rejected. That must not make the finished drain reappear.
        view.apply(ViewChange::Framework("f".into(), Arc::default()));
        assert_eq!(view.drain(), None);
    }

    #[test]
    fn distinguishes_same_task_id_in_two_frameworks() {
        let view = View::default();
        put_task(&view, "f", TaskStage::Running, v1::TaskState::TaskRunning);
        put_task(&view, "g", TaskStage::Running, v1::TaskState::TaskRunning);
        assert!(view.locate(&anonymous(), None, &"t".into()).is_err());
        let found = view.locate(&anonymous(), Some(&"g".into()), &"t".into()).unwrap().unwrap();
        assert_eq!(found.container, Some("c-g".into()));
        assert!(view.locate(&anonymous(), None, &"u".into()).unwrap().is_none());
    }
}
