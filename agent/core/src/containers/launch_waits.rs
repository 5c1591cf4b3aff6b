//! Handles the waits of a launch: for an image pull, and for the task's peers.

use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::container_status::ResolvedImage;
use mezzo_proto::v1::task_status::Source;
use mezzo_types::{ContainerId, Now};

use super::ContainerOwner;
use crate::core::Core;
use crate::tasks::TaskKey;

impl Core {
    /// Reports the progress of an image pull to the framework. An executor's registration timeout
    /// is suspended during the pull.
    pub(super) fn container_pulling(&mut self, now: Now, id: &ContainerId, progress: &str) {
        match self.live_owner(id) {
            Some(ContainerOwner::Task(key)) => self.report_progress(now, &key, progress),
            Some(ContainerOwner::Executor(key)) => self.suspend_registration_timeout(&key),
            None => {}
        }
    }

    /// Handles the end of an image pull. Stores the resolved image, which the status updates of the
    /// container's tasks report. The image is checkpointed later, when the container starts.
    pub(super) fn container_pulled(
        &mut self,
        now: Now,
        id: &ContainerId,
        image: Option<ResolvedImage>,
    ) {
        self.containers.set_image(id, image);
        if let Some(ContainerOwner::Executor(key)) = self.live_owner(id) {
            self.restart_registration_timeout(now, &key);
        }
    }

    /// Reports the progress of an image pull as a status update. Skips the report while an earlier
    /// update is unacknowledged, so that reports cannot pile up.
    fn report_progress(&mut self, now: Now, key: &TaskKey, progress: &str) {
        if self.updates.pending(key).next().is_none() {
            self.report_wait(now, key, progress.to_owned());
        }
    }

    /// Reports the wait even behind an unacknowledged update, because the status carries the
    /// address that the peers wait for.
    pub(super) fn container_awaits_peers(&mut self, now: Now, id: &ContainerId, name: &str) {
        if let Some(ContainerOwner::Task(key)) = self.live_owner(id) {
            self.report_wait(now, &key, format!("waiting for the other tasks of {name}"));
        }
    }

    fn report_wait(&mut self, now: Now, key: &TaskKey, message: String) {
        if self.tasks.get(key).is_some_and(|task| !task.is_being_killed()) {
            let status = self.status(now, key, TaskState::TaskStarting, Source::Executor);
            let status = v1::TaskStatus { message: Some(message), ..status };
            self.report(now, key, status, Vec::new());
        }
    }
}
