//! [`Task`]: the state of a single task, and its transitions.

mod command;
mod kill;
mod record;

use mezzo_agent_container::CheckKind;
use mezzo_proto::internal::v1::LaunchPosition;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::network_info::IpAddress;
use mezzo_proto::{memory_of, v1};
use mezzo_types::{ContainerId, ExecutorId, essential_status, is_terminal, push_status};

use self::kill::Kill;
pub(crate) use self::kill::KillCause;
use super::{ReceivedTask, TaskKey, TaskSpec};
use crate::allocation::role_of;
use crate::checks::Checks;
use crate::containers::Containers;
use crate::effect::{TaskForExecutor, TaskStage, TaskView};
use crate::executors::ExecutorKey;
use crate::role_shares::TopLevelRole;

/// Memory limit for the latest status, which the agent keeps as long as the task.
const STATUS_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct Task {
    spec: TaskSpec,
    /// Stored separately, because a rejected task may lose its resources.
    top_level_role: TopLevelRole,
    /// The task's executor, unless it is a command task.
    assignment: Option<Assignment>,
    /// The task's container, unless the task was rejected.
    container: Option<ContainerId>,
    /// Pid of the container's first process.
    pid: Option<i32>,
    stage: TaskStage,
    /// One status per change of state, oldest first and without data.
    statuses: Vec<v1::TaskStatus>,
    latest_bytes: usize,
    kill: Option<Kill>,
    /// Message for the task's `TASK_KILLED`. It is not checkpointed.
    kill_explanation: Option<String>,
    /// Start time of the command.
    started_unix_ns: Option<i64>,
    checks: Option<Box<Checks>>,
    /// Consecutive health check failures that the previous run of the agent counted.
    recovered_health_failures: u32,
    /// Monotonic time at which `max_completion_time` expires.
    completion_due_ns: Option<u64>,
    /// The framework was removed, so the task's updates are discarded.
    abandoned: bool,
}

/// The executor that a task was launched for, and the state of the task's delivery to that
/// executor.
#[derive(Clone, Debug)]
pub(crate) struct Assignment {
    pub(crate) executor: ExecutorId,
    /// Position (term and sequence number) of the master's launch message that contained the task.
    pub(crate) position: LaunchPosition,
    /// True if the task was launched as part of a task group.
    pub(crate) group: bool,
    /// The task was sent to the executor, which may not have received it.
    pub(crate) delivered: bool,
}

/// The monotonic deadlines of a task.
#[derive(Clone, Copy, Default)]
pub(super) struct Deadlines {
    pub(super) kill_ns: Option<u64>,
    pub(super) completion_ns: Option<u64>,
    /// The next runs of [`CheckKind::PERIODIC`].
    pub(super) checks_ns: [Option<u64>; CheckKind::PERIODIC.len()],
}

impl Task {
    pub(crate) fn new(received: ReceivedTask, assignment: Option<Assignment>) -> Self {
        Task {
            top_level_role: TopLevelRole::of(role_of(&received.info.resources)),
            spec: TaskSpec::new(received),
            assignment,
            container: None,
            pid: None,
            stage: TaskStage::Launching,
            statuses: Vec::new(),
            latest_bytes: 0,
            kill: None,
            kill_explanation: None,
            started_unix_ns: None,
            checks: None,
            recovered_health_failures: 0,
            completion_due_ns: None,
            abandoned: false,
        }
    }

    pub(crate) fn spec(&self) -> &TaskSpec {
        &self.spec
    }

    pub(crate) fn info(&self) -> &v1::TaskInfo {
        self.spec.info()
    }

    pub(crate) fn top_level_role(&self) -> &TopLevelRole {
        &self.top_level_role
    }

    pub(crate) fn assignment(&self) -> Option<&Assignment> {
        self.assignment.as_ref()
    }

    pub(crate) fn executor(&self) -> Option<&ExecutorId> {
        Some(&self.assignment()?.executor)
    }

    pub(crate) fn executor_key(&self, key: &TaskKey) -> Option<ExecutorKey> {
        self.executor().map(|executor| (key.0.clone(), executor.clone()))
    }

    pub(crate) fn container(&self) -> Option<&ContainerId> {
        self.container.as_ref()
    }

    /// Returns whether the agent runs the task's command in the task's own container. This holds
    /// for a task without an executor, and for a task of a pod once it has left the queue.
    pub(crate) fn is_command(&self) -> bool {
        self.assignment.is_none()
            || (!self.is_undelivered() && self.container().is_some_and(|id| id.parent().is_some()))
    }

    pub(crate) fn latest(&self) -> Option<&v1::TaskStatus> {
        self.statuses.last()
    }

    pub(crate) fn statuses(&self) -> &[v1::TaskStatus] {
        &self.statuses
    }

    pub(crate) fn is_running(&self) -> bool {
        self.stage == TaskStage::Running
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.stage == TaskStage::Ended
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.abandoned
    }

    /// Returns whether the task has an executor, but has not been sent to that executor yet.
    pub(crate) fn is_undelivered(&self) -> bool {
        self.assignment().is_some_and(|assignment| !assignment.delivered)
    }

    /// Returns the memory that the task uses.
    pub(crate) fn bytes(&self) -> usize {
        self.spec.bytes() + self.latest_bytes
    }

    pub(super) fn deadlines(&self) -> Deadlines {
        let check = |kind| self.checks.as_ref()?.due_ns(kind);
        Deadlines {
            kill_ns: self.kill.and_then(|kill| kill.due_ns),
            completion_ns: self.completion_due_ns,
            checks_ns: CheckKind::PERIODIC.map(check),
        }
    }

    pub(crate) fn place_in(&mut self, container: ContainerId, pid: Option<i32>) {
        self.container = Some(container);
        self.pid = pid;
    }

    /// Returns the full task, to be passed to its executor or its container. Then drops the agent's
    /// own copy of the task's `data` and secrets.
    pub(crate) fn deliver(&mut self) -> TaskForExecutor {
        if let Some(assignment) = &mut self.assignment {
            assignment.delivered = true;
        }
        self.spec.take_original()
    }

    /// Reduces the memory that a rejected task uses, by dropping its data and secrets. If `fits`
    /// returns `false` for the remaining size, drops everything except the task's ids and user.
    pub(super) fn shrink(&mut self, fits: impl FnOnce(usize) -> bool) {
        self.spec.drop_data_and_secrets();
        if !fits(self.bytes()) {
            self.spec.reduce_to_identification();
        }
    }

    /// Replaces the description of a running task, which has no data or secrets any more.
    pub(crate) fn replace_info(&mut self, info: v1::TaskInfo) {
        self.spec = TaskSpec::encode(info);
    }

    pub(crate) fn abandon(&mut self) {
        self.abandoned = true;
    }

    /// Moves the task to a new status. Returns whether the state differs from the previous status.
    pub(crate) fn apply_status(&mut self, status: &v1::TaskStatus) -> bool {
        let changed = self.latest().is_none_or(|latest| latest.state != status.state);
        self.remember_status(status);
        if is_terminal(status.state()) {
            self.stage = TaskStage::Ended;
            self.kill = None;
            self.completion_due_ns = None;
            self.checks = None;
            self.spec.drop_data_and_secrets();
        } else if implies_running(status) {
            self.stage = TaskStage::Running;
        }
        changed
    }

    /// Stores `status` as the task's latest status. Omits its `data` field, which only the
    /// framework needs.
    pub(super) fn remember_status(&mut self, status: &v1::TaskStatus) {
        let mut latest = v1::TaskStatus { data: None, ..status.clone() };
        self.latest_bytes = memory_of(&latest);
        if self.latest_bytes > STATUS_BYTES_MAX {
            latest = essential_status(&latest);
            self.latest_bytes = memory_of(&latest);
        }
        push_status(&mut self.statuses, latest);
    }

    pub(super) fn container_status(
        &self,
        ip: &str,
        containers: &Containers,
    ) -> Option<v1::ContainerStatus> {
        let mut network_infos = containers.networks(self.container()?).to_vec();
        if network_infos.is_empty() {
            let address = IpAddress { ip_address: Some(ip.to_owned()), ..IpAddress::default() };
            network_infos =
                vec![v1::NetworkInfo { ip_addresses: vec![address], ..Default::default() }];
        }

        Some(v1::ContainerStatus {
            container_id: Some(self.container()?.to_proto()),
            network_infos,
            executor_pid: self.pid.and_then(|pid| u32::try_from(pid).ok()),
            image: containers.image(self.container()?).cloned(),
            ..v1::ContainerStatus::default()
        })
    }

    pub(super) fn view(&self, key: &TaskKey) -> TaskView {
        TaskView {
            framework_id: key.0.clone(),
            task_id: key.1.clone(),
            executor_id: self.executor().cloned(),
            info: self.spec.info().clone(),
            container: self.container.clone(),
            pid: self.pid,
            stage: self.stage,
            waiting: self.is_undelivered(),
            status: self.latest().cloned().map(Box::new),
        }
    }
}

fn implies_running(status: &v1::TaskStatus) -> bool {
    matches!(status.state(), TaskState::TaskRunning | TaskState::TaskKilling)
}
