//! Conversion between a task and its checkpoint record.

use std::time::Duration;

use mezzo_proto::storage::v1::{TaskRecord, task_record};
use mezzo_proto::v1;
use mezzo_types::{ContainerId, Now, is_terminal};
use prost::Message;

use super::{Kill, implies_running};
use crate::allocation::{allocate, role_of};
use crate::checks::Checks;
use crate::containers::Containers;
use crate::descriptions::Descriptions;
use crate::effect::{Change, TaskStage};
use crate::tasks::{Assignment, KillCause, ReceivedTask, Task, TaskKey};
use crate::time::{elapsed_since, nanos};

/// Value of `kill_grace_ns` when the executor chooses the grace period.
const GRACE_UNSET: i64 = -1;

impl Task {
    /// Returns the task's checkpoint record, without its framework and its updates. A large
    /// `TaskInfo` is stored in a separate record. If that record does not exist yet, it is added to
    /// `changes`.
    pub(crate) fn record(
        &self,
        key: &TaskKey,
        descriptions: &mut Descriptions,
        changes: &mut Vec<Change>,
    ) -> TaskRecord {
        let newly_queued = self.is_undelivered() && self.latest().is_none() && !self.abandoned;
        let summary =
            descriptions.store_task(key, self.info(), self.spec.raw(), newly_queued, changes);
        let phase = match (self.stage, self.kill) {
            (TaskStage::Ended, _) => task_record::Phase::Ended,
            (_, Some(_)) => task_record::Phase::Killing,
            (TaskStage::Launching, None) => task_record::Phase::Launching,
            (TaskStage::Running, None) => task_record::Phase::Running,
        };

        let failures = self.checks.as_deref().map(Checks::health_failures);
        let mut record = TaskRecord {
            summarized: summary.is_some(),
            task_info: summary.unwrap_or_else(|| self.spec.raw().clone()),
            container_id: self.container().map(ContainerId::to_string).unwrap_or_default(),
            phase: phase as i32,
            latest: self.latest().cloned(),
            earlier_statuses: self.statuses[..self.statuses.len().saturating_sub(1)].to_vec(),
            started_unix_ns: self.started_unix_ns.unwrap_or_default(),
            health_check_failures: failures.unwrap_or(self.recovered_health_failures),
            role: role_of(&self.info().resources).to_owned(),
            ..TaskRecord::default()
        };

        if let Some(assignment) = &self.assignment {
            record.executor_id = assignment.executor.to_string();
            record.position = Some(assignment.position);
            record.group = assignment.group;
            record.delivered = assignment.delivered;
        }
        if let Some(kill) = self.kill {
            let executor_chooses = !self.is_command() && kill.executor_grace.is_none();
            record.kill_ordered_unix_ns = kill.requested_at.unix_ns;
            record.kill_grace_ns = if executor_chooses { GRACE_UNSET } else { nanos(kill.grace) };
            record.set_kill_cause(match kill.cause {
                KillCause::Requested => task_record::KillCause::Ordered,
                KillCause::CompletionTime => task_record::KillCause::CompletionTime,
                KillCause::Unhealthy => task_record::KillCause::Unhealthy,
                KillCause::Draining => task_record::KillCause::Draining,
            });
        }
        record
    }

    /// Restores a task. Returns `None` if its description cannot be decoded.
    pub(crate) fn from_record(
        now: Now,
        record: &TaskRecord,
        containers: &Containers,
    ) -> Option<Self> {
        let raw = record.task_info.clone();
        let mut info = v1::TaskInfo::decode(raw.clone()).ok()?;
        allocate(&mut info.resources, &record.role);

        let assignment = if record.executor_id.is_empty() {
            None
        } else {
            Some(Assignment {
                executor: record.executor_id.as_str().into(),
                position: record.position.unwrap_or_default(),
                group: record.group,
                delivered: record.delivered,
            })
        };
        let container = (!record.container_id.is_empty())
            .then(|| ContainerId::from(record.container_id.as_str()));
        let pid = container.as_ref().and_then(|id| containers.pid(id));
        let killing = record.phase() == task_record::Phase::Killing;

        let mut task = Task {
            container,
            pid,
            started_unix_ns: (record.started_unix_ns != 0).then_some(record.started_unix_ns),
            recovered_health_failures: record.health_check_failures,
            ..Task::new(ReceivedTask { info, raw }, assignment)
        };
        task.stage = recovered_stage(record, task.is_command(), pid.is_some());
        task.kill = killing.then(|| recovered_kill(now, record, task.is_command(), pid.is_some()));

        if task.has_ended() || !task.is_undelivered() {
            task.spec.drop_data_and_secrets();
        }
        for status in record.earlier_statuses.iter().chain(&record.latest) {
            task.remember_status(status);
        }
        Some(task)
    }
}

fn recovered_stage(record: &TaskRecord, is_command: bool, container_started: bool) -> TaskStage {
    // A task with an unacknowledged terminal update has ended, whatever `phase` the record has.
    if record.phase() == task_record::Phase::Ended
        || record.updates.iter().any(|status| is_terminal(status.state()))
    {
        return TaskStage::Ended;
    }

    let running = if is_command {
        container_started || record.phase() == task_record::Phase::Running
    } else {
        record.latest.as_ref().is_some_and(implies_running)
    };
    if running { TaskStage::Running } else { TaskStage::Launching }
}

/// Restores a kill that was in progress when the agent stopped. The time that the agent was down
/// counts towards the grace period.
fn recovered_kill(
    now: Now,
    record: &TaskRecord,
    is_command: bool,
    container_started: bool,
) -> Kill {
    let recorded_grace = u64::try_from(record.kill_grace_ns).ok().map(Duration::from_nanos);
    let grace = recorded_grace.unwrap_or_default();
    let unix_ns = record.kill_ordered_unix_ns;
    let elapsed = elapsed_since(now, unix_ns);

    Kill {
        requested_at: Now { unix_ns, mono_ns: now.mono_ns.saturating_sub_signed(nanos(elapsed)) },
        grace,
        executor_grace: if is_command { None } else { recorded_grace },
        due_ns: (is_command && container_started).then(|| now.plus(grace.saturating_sub(elapsed))),
        cause: match record.kill_cause() {
            task_record::KillCause::Ordered => KillCause::Requested,
            task_record::KillCause::CompletionTime => KillCause::CompletionTime,
            task_record::KillCause::Unhealthy => KillCause::Unhealthy,
            task_record::KillCause::Draining => KillCause::Draining,
        },
    }
}
