//! Statuses that the agent generates.

use mezzo_agent_container::Limitation;
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::{Reason, Source};
use mezzo_types::{ExecutorId, Now};

use super::{KillCause, Task, TaskKey};
use crate::checks::empty_status;
use crate::core::Core;

/// The agent's reason for rejecting or ending a task. It becomes the task's terminal status.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    state: TaskState,
    reason: Reason,
    message: String,
}

impl Failure {
    /// Creates a `TASK_ERROR`.
    pub(crate) fn error(reason: Reason, message: impl Into<String>) -> Self {
        Failure { state: TaskState::TaskError, reason, message: message.into() }
    }

    /// Creates a `TASK_FAILED`.
    pub(crate) fn failed(reason: Reason, message: impl Into<String>) -> Self {
        Failure { state: TaskState::TaskFailed, reason, message: message.into() }
    }

    /// Creates the failure of a task whose container exceeded a limit or was evicted.
    pub(crate) fn limited(Limitation { reason, message, .. }: &Limitation) -> Self {
        match reason {
            Reason::ContainerPreempted => Failure::gone(*reason, message),
            _ => Failure::failed(*reason, message),
        }
    }

    /// Creates a `TASK_KILLED`.
    pub(crate) fn killed(reason: Reason, message: impl Into<String>) -> Self {
        Failure { state: TaskState::TaskKilled, reason, message: message.into() }
    }

    /// Creates a failure with `REASON_AGENT_DRAINING`.
    pub(crate) fn drained(state: TaskState, message: impl Into<String>) -> Self {
        Failure { state, reason: Reason::AgentDraining, message: message.into() }
    }

    /// Creates a `TASK_DROPPED`, which becomes `TASK_LOST` unless the framework is partition-aware.
    pub(crate) fn dropped(reason: Reason, message: impl Into<String>) -> Self {
        Failure { state: TaskState::TaskDropped, reason, message: message.into() }
    }

    /// Creates a `TASK_GONE`, which becomes `TASK_LOST` unless the framework is partition-aware.
    pub(crate) fn gone(reason: Reason, message: impl Into<String>) -> Self {
        Failure { state: TaskState::TaskGone, reason, message: message.into() }
    }
}

impl Core {
    /// Returns a status with the fields that all statuses of the task share. The status gets its
    /// uuid when it is reported.
    pub(crate) fn status(
        &self,
        now: Now,
        key: &TaskKey,
        state: TaskState,
        source: Source,
    ) -> v1::TaskStatus {
        let task = self.tasks.get(key);
        let executor = task.and_then(Task::executor);
        // A command task has no separate executor, so its task id is the executor id.
        let executor_id = executor.map_or(key.1.as_str(), ExecutorId::as_str).to_owned();

        v1::TaskStatus {
            task_id: (&key.1).into(),
            state: state as i32,
            source: Some(source as i32),
            agent_id: self.identity.id().cloned(),
            executor_id: Some(v1::ExecutorId { value: executor_id }),
            timestamp: Some(now.unix_secs_f64()),
            container_status: task
                .and_then(|task| task.container_status(&self.config.ip, &self.containers)),
            plugin_labels: task.and_then(|task| self.containers.plugin_labels(task.container()?)),
            // If a command task has a `TaskInfo.check`, the statuses that the agent sends as its
            // executor always carry a `check_status`. It is empty until the check has a result.
            check_status: task
                .filter(|task| source == Source::Executor && task.is_command())
                .and_then(|task| task.info().check.as_ref())
                .and_then(empty_status),
            ..v1::TaskStatus::default()
        }
    }

    fn agent_status(
        &self,
        now: Now,
        key: &TaskKey,
        state: TaskState,
        reason: Reason,
        message: impl Into<String>,
    ) -> v1::TaskStatus {
        v1::TaskStatus {
            reason: Some(reason as i32),
            message: Some(message.into()),
            ..self.status(now, key, state, Source::Agent)
        }
    }

    pub(crate) fn failure_status(
        &self,
        now: Now,
        key: &TaskKey,
        failure: &Failure,
    ) -> v1::TaskStatus {
        let state = match failure.state {
            TaskState::TaskDropped | TaskState::TaskGone => {
                self.frameworks.lost_or(&key.0, failure.state)
            }
            state => state,
        };
        self.agent_status(now, key, state, failure.reason, &failure.message)
    }

    pub(crate) fn limitation_status(
        &self,
        now: Now,
        key: &TaskKey,
        limitation: &Limitation,
    ) -> v1::TaskStatus {
        let Limitation { reason, resources, .. } = limitation;
        let exceeded = if *reason == Reason::ContainerPreempted {
            None
        } else {
            Some(v1::TaskResourceLimitation {
                resources: resources.clone(),
                memory_limit_bytes: limitation.memory_limit_bytes,
            })
        };
        v1::TaskStatus {
            limitation: exceeded,
            ..self.failure_status(now, key, &Failure::limited(limitation))
        }
    }

    pub(crate) fn killed_during_launch(&self, now: Now, key: &TaskKey) -> v1::TaskStatus {
        if let Some(status) = self.evicted_status(now, key) {
            return status;
        }
        let cause = self.tasks.get(key).and_then(Task::kill_cause);
        let (state, reason) = match cause {
            Some(KillCause::Draining) => (self.drained_state(&key.0), Reason::AgentDraining),
            _ => (TaskState::TaskKilled, Reason::TaskKilledDuringLaunch),
        };
        let message = "Killed before its command was started";
        self.agent_status(now, key, state, reason, message)
    }
}
