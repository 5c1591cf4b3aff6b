//! The master's record of a task.

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_proto::storage::v1::Placement;
use mezzo_proto::v1;
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{TaskState, TaskStatus};
use mezzo_types::{
    AgentId, ExecutorId, FrameworkId, HasSecrets, Now, Resources, TaskId, Uuid16, is_in_pod,
    is_resizable, user_of,
};

use crate::effect::TaskDelta;
use crate::size;
use crate::statistics::Statistics;
use crate::tasks::from_master;

/// Sequence number of a launch or operation among the messages sent to one agent. It consists of
/// the leader's raft term and a counter within that term.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LaunchPosition {
    pub(crate) term: u64,
    pub(crate) sequence: u64,
}

impl From<LaunchPosition> for mezzo_proto::internal::v1::LaunchPosition {
    fn from(position: LaunchPosition) -> Self {
        Self { term: position.term, sequence: position.sequence }
    }
}

impl From<mezzo_proto::internal::v1::LaunchPosition> for LaunchPosition {
    fn from(position: mezzo_proto::internal::v1::LaunchPosition) -> Self {
        Self { term: position.term, sequence: position.sequence }
    }
}

/// The master's record of a task. It exists from the launch until the framework acknowledges the
/// task's terminal update.
#[derive(Debug)]
pub(crate) struct Task {
    pub(crate) framework: FrameworkId,
    pub(crate) id: TaskId,
    pub(crate) agent: AgentId,
    pub(crate) role: String,
    /// During a resize, the larger of the old and new amounts.
    pub(crate) resources: Resources,
    /// The limits for `cpus` and `mem`; empty until the task is described.
    pub(crate) limits: BTreeMap<String, v1::value::Scalar>,
    pub(crate) is_resizing: bool,
    pub(crate) launch: LaunchPosition,
    pub(crate) executor: Option<ExecutorId>,
    /// True once the master has seen the TaskInfo, at launch or when the agent reregisters. This
    /// record does not store the TaskInfo, because it is large; only the API view (the copy of the
    /// state that serves reads) keeps its fields.
    pub(crate) described: bool,
    /// Size of the TaskInfo fields that the API view (the copy of the state that serves reads)
    /// stores.
    pub(super) bytes: usize,
    /// Size of the task's largest stored status, which is charged to the principal's memory budget.
    pub(crate) status_bytes: usize,
    /// The latest state that the agent reported. It can be ahead of `last_status`, and decides
    /// whether the task holds its resources.
    pub(crate) state: TaskState,
    /// Newest status that was sent to the framework, acknowledged or not.
    pub(crate) last_status: Option<Arc<TaskStatus>>,
    /// Update that waits for the framework's acknowledgement. It is sent again when the framework
    /// resubscribes.
    pub(super) unacknowledged: Option<Arc<TaskStatus>>,
    /// True if the stored update is truncated, so that only the agent can resend it in full.
    pub(crate) only_agent_has_update: bool,
    /// UUID of the update that the framework acknowledged last. The acknowledgement may not have
    /// reached the agent yet.
    pub(super) acknowledged: Option<Uuid16>,
    /// True while the task's resources count as allocated, normally until the agent reports a
    /// terminal state.
    pub(crate) holds_resources: bool,
    /// `Some` if a kill was requested. The inner `Option` is the request's kill policy. The kill is
    /// resent when the agent reregisters.
    pub(crate) kill: Option<Option<v1::KillPolicy>>,
    /// Time at which the task's agent was marked unreachable.
    pub(crate) unreachable_since_unix_ns: Option<i64>,
    /// The state under which the task is counted in the per-state task metrics. After a failover it
    /// is `None` until the agent reports the task.
    pub(crate) counted_state: Option<TaskState>,
}

impl Task {
    /// Creates a task record from its ids and resources. Call `describe` once the full `TaskInfo`
    /// is known.
    pub(crate) fn new(
        (framework, id): (FrameworkId, TaskId),
        agent: AgentId,
        role: String,
        resources: Resources,
        launch: LaunchPosition,
    ) -> Self {
        Self {
            framework,
            id,
            agent,
            role,
            resources,
            launch,
            executor: None,
            limits: BTreeMap::new(),
            is_resizing: false,
            described: false,
            bytes: 0,
            status_bytes: 0,
            state: TaskState::TaskStaging,
            last_status: None,
            unacknowledged: None,
            only_agent_has_update: false,
            acknowledged: None,
            holds_resources: true,
            kill: None,
            unreachable_since_unix_ns: None,
            counted_state: None,
        }
    }

    /// Returns the task's registry record.
    pub(crate) fn placement(&self) -> Placement {
        Placement {
            framework_id: self.framework.to_string(),
            task_id: self.id.to_string(),
            agent_id: self.agent.to_string(),
            role: self.role.clone(),
            resources: self.resources.to_proto(),
            launch_term: self.launch.term,
            launch_sequence: self.launch.sequence,
        }
    }

    /// Marks the TaskInfo as seen, and records the size of its stored fields.
    pub(crate) fn describe(&mut self, info: &v1::TaskInfo) {
        self.described = true;
        let limits = info.limits.iter().filter(|(name, _)| is_resizable(name));
        self.limits.extend(limits.map(|(name, limit)| (name.clone(), *limit)));
        self.bytes = size::of_task(info) + size::of_held_role(&self.role);
        // Each stored resource holds a copy of the role name, even if the framework did not set the
        // role in `info`.
        self.bytes += info.resources.len() * self.role.len();
    }

    /// Returns the number of bytes that the task counts against its principal's memory budget: the
    /// stored `TaskInfo` fields plus the task's largest status.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.status_bytes
    }

    /// Returns the update that waits for the framework's acknowledgement.
    pub(crate) fn unacknowledged(&self) -> Option<&Arc<TaskStatus>> {
        self.unacknowledged.as_ref()
    }

    /// Returns the state that frameworks see: TASK_UNREACHABLE for a live task on an unreachable
    /// agent.
    pub(crate) fn visible_state(&self) -> TaskState {
        match self.unreachable_since_unix_ns {
            Some(_) if !mezzo_types::is_terminal(self.state) => TaskState::TaskUnreachable,
            _ => self.state,
        }
    }

    /// Returns whether `status` is the update that awaits acknowledgement.
    pub(crate) fn waits_for(&self, status: &TaskStatus) -> bool {
        let waiting = self.unacknowledged.as_ref().and_then(|waiting| waiting.uuid.as_ref());
        waiting.is_some() && waiting == status.uuid.as_ref()
    }

    /// Returns whether `status` is the last acknowledged update.
    pub(crate) fn has_acknowledged(&self, status: &TaskStatus) -> bool {
        let uuid = status.uuid.as_ref().and_then(|uuid| Uuid16::from_slice(uuid));
        uuid.is_some() && uuid == self.acknowledged
    }

    /// Updates the per-state task metrics with the state that frameworks see.
    pub(crate) fn count(&mut self, statistics: &mut Statistics) {
        self.count_as(statistics, Some(self.visible_state()));
    }

    /// Moves the task to `state` in the per-state task metrics. `None` removes the task from them.
    pub(crate) fn count_as(&mut self, statistics: &mut Statistics, state: Option<TaskState>) {
        let before = std::mem::replace(&mut self.counted_state, state);
        statistics.task_moved(before.map(|s| s as i32), state.map(|s| s as i32));
    }

    /// Returns whether a terminal status was already sent to the framework.
    pub(crate) fn terminal_status_sent(&self) -> bool {
        self.last_status.as_ref().is_some_and(|last| mezzo_types::is_terminal(last.state()))
    }

    /// Returns the final status of a task whose agent will no longer report on it. If the task
    /// already has a terminal state, that state is kept. Otherwise the status has the state
    /// `lost_state`, with `reason` and `message`.
    pub(crate) fn final_status(
        &self,
        now: Now,
        lost_state: TaskState,
        reason: Reason,
        message: &str,
    ) -> TaskStatus {
        match self.last_status.as_deref() {
            Some(reported) if mezzo_types::is_terminal(reported.state()) => {
                TaskStatus { uuid: None, ..reported.clone() }
            }
            _ => {
                let terminal_state = mezzo_types::is_terminal(self.state).then_some(self.state);
                let state = terminal_state.unwrap_or(lost_state);
                from_master(now, &self.id, Some(&self.agent), state, Some(reason), message)
            }
        }
    }

    /// Returns the task in the form of `GET_TASKS`, with details from `info`.
    pub(crate) fn to_view(&self, info: Option<&v1::TaskInfo>) -> v1::Task {
        v1::Task {
            name: info.map_or_else(|| self.id.to_string(), |info| info.name.clone()),
            task_id: (&self.id).into(),
            framework_id: (&self.framework).into(),
            executor_id: self.executor.as_ref().map(Into::into),
            agent_id: (&self.agent).into(),
            state: self.visible_state() as i32,
            resources: self.resources.to_proto(),
            statuses: self.last_status.iter().map(|s| (**s).clone()).collect(),
            status_update_state: self.last_status.as_ref().map(|s| s.state),
            status_update_uuid: self.unacknowledged.as_ref().and_then(|s| s.uuid.clone()),
            labels: info.and_then(|i| i.labels.clone()),
            discovery: info.and_then(|i| i.discovery.clone()),
            container: info.and_then(|i| i.container.as_ref().map(without_secrets)),
            health_check: info.and_then(|i| i.health_check.as_ref().map(without_secrets)),
            kill_policy: info.and_then(|i| i.kill_policy),
            user: info.and_then(user_of).map(str::to_owned),
            limits: info.map(|i| i.limits.clone()).unwrap_or_default(),
            in_pod: info.is_some_and(is_in_pod).then_some(true),
        }
    }

    /// Returns an update for the API view (the copy of the state that serves reads) with the task's
    /// state and `status`.
    pub(crate) fn to_delta(&self, status: Option<Arc<TaskStatus>>) -> TaskDelta {
        TaskDelta {
            framework: self.framework.clone(),
            task: self.id.clone(),
            state: self.visible_state(),
            status,
            status_update_state: self.last_status.as_ref().map(|s| s.state),
            status_update_uuid: self.unacknowledged.as_ref().and_then(|s| s.uuid.clone()),
        }
    }
}

/// Returns a copy without secrets, for the API view (the copy of the state that serves reads).
pub(crate) fn without_secrets<T: HasSecrets>(value: &T) -> T {
    let mut copy = value.clone();
    copy.withhold_secrets();
    copy
}
