//! What is written down of a task and of a container.

use mezzo_proto::storage::v1::{ContainerRecord, TaskRecord, task_record};
use mezzo_proto::v1;
use mezzo_types::{ContainerId, FrameworkId};

use crate::allocation::role_of;
use crate::core::Core;
use crate::descriptions::{INLINE_BYTES_MAX, merged_resources};
use crate::effect::{Change, TaskStage};
use crate::task::{Cause, Framework, Owner, TaskKey};

/// An id as messages between agent and master have it.
pub(crate) fn text(id: &impl AsRef<str>) -> String {
    id.as_ref().to_owned()
}

impl Core {
    /// The task as it stands, with the updates that have no record of their own (see `backlog`).
    pub(crate) fn record_task(&mut self, key: &TaskKey, changes: &mut Vec<Change>) {
        let framework_info = self.record_framework(&key.0, changes);
        let Some(task) = self.tasks.get(key) else { return };
        let queued = task.part.as_ref().is_some_and(|part| !part.delivered);
        let newly_queued = queued && task.latest.is_none() && !task.forsaken;
        let summary =
            self.descriptions.store_task(key, &task.info, &task.raw, newly_queued, changes);
        let phase = match (task.stage, task.kill) {
            (TaskStage::Ended, _) => task_record::Phase::Ended,
            (_, Some(_)) => task_record::Phase::Killing,
            (TaskStage::Launching, None) => task_record::Phase::Launching,
            (TaskStage::Running, None) => task_record::Phase::Running,
        };
        let health_failures =
            task.checks.as_ref().map_or(task.health_failures, |checks| checks.failures());
        let pending = self.updates.pending(key).filter(|update| update.body.number.is_none());
        let updates = pending.map(|update| (*update.body.status).clone()).collect();
        let mut record = TaskRecord {
            framework_info,
            summarized: summary.is_some(),
            task_info: summary.unwrap_or_else(|| task.raw.clone()),
            container_id: task.container.as_ref().map(text).unwrap_or_default(),
            phase: phase as i32,
            updates,
            latest: task.latest.as_deref().cloned(),
            started_unix_ns: task.started_unix_ns.unwrap_or_default(),
            health_check_failures: health_failures,
            role: role_of(&task.info.resources).to_owned(),
            ..TaskRecord::default()
        };
        if let Some(part) = &task.part {
            record.executor_id = text(&part.executor);
            record.position = Some(part.position);
            record.group = part.group;
            record.delivered = part.delivered;
        }
        if let Some(kill) = task.kill {
            record.kill_ordered_unix_ns = kill.ordered_unix_ns;
            record.kill_grace_ns = match &task.part {
                // The executor's own time, unless somebody said so.
                Some(part) if part.kill_policy.is_none() => -1,
                _ => i64::try_from(kill.grace.as_nanos()).unwrap_or(i64::MAX),
            };
            record.set_kill_cause(match kill.cause {
                Cause::Ordered => task_record::KillCause::Ordered,
                Cause::CompletionTime => task_record::KillCause::CompletionTime,
                Cause::Unhealthy => task_record::KillCause::Unhealthy,
                Cause::Draining => task_record::KillCause::Draining,
            });
        }
        changes.push(Change::PutTask(key.0.clone(), key.1.clone(), Box::new(record)));
    }

    /// Returns the framework's description for a task or executor record. Adds a large description to `changes` if needed.
    pub(crate) fn record_framework(
        &mut self,
        id: &FrameworkId,
        changes: &mut Vec<Change>,
    ) -> Option<v1::FrameworkInfo> {
        let Framework { info, info_bytes, .. } = self.frameworks.get(id)?;
        let summary = self.descriptions.store_framework(id, info, *info_bytes, changes);
        Some(summary.unwrap_or_else(|| (**info).clone()))
    }

    pub(crate) fn container_record(&self, id: &ContainerId) -> Option<Change> {
        let container = self.containers.get(id)?;
        let (pid, start_time_ticks) = container.started.unwrap_or_default();
        let (framework, executor_id, resources) = match &container.owner {
            Owner::Task(key) => {
                let resources = self.tasks.get(key).map(|task| {
                    if task.raw.len() > INLINE_BYTES_MAX {
                        merged_resources(&task.info.resources)
                    } else {
                        task.info.resources.clone()
                    }
                });
                (&key.0, text(&key.1), resources)
            }
            Owner::Executor(key) => {
                (&key.0, text(&key.1), Some(self.executor_resources(key).to_proto()))
            }
        };
        Some(Change::PutContainer(Box::new(ContainerRecord {
            container_id: text(id),
            framework_id: text(framework),
            executor_id,
            boot_id: self.config.boot_id.clone(),
            pid,
            start_time_ticks,
            resources: resources.unwrap_or_default(),
            ..ContainerRecord::default()
        })))
    }
}
