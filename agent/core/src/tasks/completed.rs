//! The records of completed tasks, and their list for a new leader.

use mezzo_proto::internal::v1::CompletedTask;
use mezzo_proto::storage::v1::CompletedTaskRecord;
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::{memory_of, v1};
use mezzo_types::{ContainerId, Now, push_status};

use super::{Failure, Task, TaskKey};
use crate::core::Core;
use crate::descriptions::{INLINE_BYTES_MAX, summary};
use crate::history::HISTORY_BYTES_MAX;

impl Core {
    /// Returns a task's record for the history, without a number.
    pub(super) fn completed_record(&self, now: Now, key: &TaskKey) -> Option<CompletedTaskRecord> {
        let task = self.tasks.get(key)?;
        let mut statuses = task.statuses().to_vec();
        if !task.has_ended() {
            // Only two events complete a task without a terminal update. Record the status that the
            // master generates.
            let failure = if task.is_abandoned() {
                Failure::killed(
                    Reason::FrameworkRemoved,
                    format!("Framework '{}' was removed", key.0),
                )
            } else {
                Failure::gone(Reason::AgentRestarted, "the agent's host was restarted")
            };
            push_status(&mut statuses, self.failure_status(now, key, &failure));
        }

        Some(CompletedTaskRecord {
            number: 0,
            framework_info: Some(summary::of_framework(self.frameworks.info(&key.0)?)),
            task_info: Some(description(task)),
            statuses,
            container_id: task.container().map(ContainerId::to_string).unwrap_or_default(),
        })
    }

    /// Returns up to `count` completed tasks, newest first. For the master, the tasks of a removed
    /// framework are completed even while they shut down.
    pub(crate) fn list_completed(&self, now: Now, count: usize) -> Vec<CompletedTask> {
        let abandoned = self.tasks.iter().filter(|(_, task)| task.is_abandoned());
        let records = abandoned
            .filter_map(|(key, _)| self.completed_record(now, key))
            .chain(self.history.newest_first());

        let mut completed = Vec::new();
        let mut bytes = 0;
        for record in records.take(count) {
            bytes += memory_of(&record);
            if bytes > HISTORY_BYTES_MAX {
                break;
            }

            let CompletedTaskRecord { framework_info, task_info, statuses, .. } = record;
            let v1::FrameworkInfo { id, user, .. } = framework_info.unwrap_or_default();
            let framework_id = id.unwrap_or_default().value;
            completed.push(CompletedTask {
                framework_id,
                framework_user: user,
                task_info,
                statuses,
            });
        }
        completed
    }
}

/// Returns the part of a task's description that task lists show. Command lines and their variables
/// are often large or confidential, so they do not stay on disk.
fn description(task: &Task) -> v1::TaskInfo {
    let v1::TaskInfo { command, executor, .. } = task.spec().identification();
    let mut info = v1::TaskInfo { command, executor, data: None, ..task.info().clone() };
    remove_confidential(&mut info);
    if memory_of(&info) <= INLINE_BYTES_MAX { info } else { summary::of_task(&info) }
}

/// Removes the fields of checks and containers that can hold passwords as plain text. The values of
/// `Secret` messages were already removed when the task arrived.
#[expect(deprecated, reason = "frameworks can still set an image's `credential`")]
fn remove_confidential(info: &mut v1::TaskInfo) {
    info.check = None;
    info.lifecycle = None;
    if let Some(check) = &mut info.health_check {
        check.command = None;
    }

    let Some(v1::ContainerInfo { docker, mesos, volumes, .. }) = &mut info.container else {
        return;
    };
    if let Some(docker) = docker {
        docker.parameters.clear();
    }

    for source in volumes.iter_mut().filter_map(|volume| volume.source.as_mut()) {
        if let Some(volume) = &mut source.docker_volume {
            volume.driver_options = None;
        }
        if let Some(volume) = &mut source.csi_volume {
            volume.static_provisioning = None;
        }
    }

    let root_image = mesos.as_mut().and_then(|mesos| mesos.image.as_mut());
    let images = volumes.iter_mut().flat_map(mezzo_types::volume_images).chain(root_image);
    for image in images.filter_map(|image| image.docker.as_mut()) {
        image.credential = None;
    }
}
