//! Status updates from executors. The agent checkpoints an update, then acknowledges it to the
//! executor and forwards it.

use std::collections::BTreeMap;

use bytes::Bytes;
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::executor::{call, event};
use mezzo_proto::v1::task_status::{Reason, Source};
use mezzo_types::{
    FrameworkId, Now, TaskId, Uuid16, essential_status, is_cluster_network, is_terminal,
};

use super::{ExecutorKey, ExecutorRefusal};
use crate::core::Core;
use crate::role_shares::TopLevelRole;
use crate::tasks::{KillCause, Task, TaskKey};
use crate::updates::{UpdateOwner, limit_nesting};

/// Maximum number of resent status updates that the agent acknowledges for one SUBSCRIBE call of an
/// executor. A small update can cause an ACKNOWLEDGED event and a rewrite of the task's checkpoint
/// record, which can be a thousand times larger. The limit also keeps these events from overflowing
/// the executor's event queue. At the limit, the stream ends, and the executor resubscribes with
/// the remaining updates.
pub const REPLAYED_UPDATES_MAX: usize = 1000;

impl Core {
    /// Accepts a status update from an executor. Some updates are acknowledged without being
    /// forwarded: duplicates, and updates of tasks that have ended, are unknown or belong to a
    /// removed framework.
    ///
    /// # Errors
    /// Fails if the framework or role has reached its memory limit for unacknowledged updates; the
    /// executor must then resend the update later. A terminal update is always accepted, because
    /// the framework has no other way to learn how the task ended.
    pub(super) fn executor_update(
        &mut self,
        now: Now,
        key: &ExecutorKey,
        mut status: v1::TaskStatus,
    ) -> Result<(), ExecutorRefusal> {
        limit_nesting(&mut status);
        let task_key: TaskKey = (key.0.clone(), TaskId::from(&status.task_id));
        let Some(uuid) = status.uuid.as_deref().and_then(Uuid16::from_slice) else {
            self.statistics.updates_invalid += 1;
            return Ok(());
        };

        if let Some(task) = self.tasks.get(&task_key).filter(|task| task.executor() == Some(&key.1))
        {
            self.statistics.updates_valid += 1;
            let is_new = !task.has_ended() && !self.updates.is_duplicate(&task_key, uuid);
            if is_new && !task.is_abandoned() {
                let mut status = self.fit_into_backlog(&key.0, task.top_level_role(), status)?;
                self.complete_status(now, &task_key, &mut status);
                self.report_with_uuid(now, &task_key, uuid, status, Vec::new());
            } else if is_new && is_terminal(status.state()) {
                self.forget_task(now, &task_key);
            }
        } else {
            self.statistics.updates_invalid += 1;
        }

        self.acknowledge_to_executor(key, &task_key.1, uuid);
        Ok(())
    }

    /// Checks a status against the memory limit for the framework's unacknowledged updates (its
    /// backlog), and returns the status to store. If the status does not fit, a terminal status is
    /// shortened and any other status is refused.
    fn fit_into_backlog(
        &self,
        framework: &FrameworkId,
        role: &TopLevelRole,
        status: v1::TaskStatus,
    ) -> Result<v1::TaskStatus, ExecutorRefusal> {
        let owner = UpdateOwner { principal: self.frameworks.principal(framework), role };
        if self.updates.fits(framework, owner, &status) {
            return Ok(status);
        }

        let bytes = self.updates.backlog_bytes(framework);
        if !is_terminal(status.state()) {
            return Err(ExecutorRefusal::FullBacklog { bytes });
        }
        let message = format!(
            "The agent removed the message, data and labels of this status update to save memory: \
             the framework has not acknowledged {} KiB of earlier updates",
            bytes >> 10
        );
        Ok(v1::TaskStatus { message: Some(message), ..essential_status(&status) })
    }

    /// Overwrites the fields that the agent is responsible for, and fills in the fields that the
    /// executor omitted.
    fn complete_status(&self, now: Now, key: &TaskKey, status: &mut v1::TaskStatus) {
        let generated = self.status(now, key, status.state(), Source::Executor);
        status.source = generated.source;
        status.agent_id = generated.agent_id;
        status.executor_id = generated.executor_id;
        status.plugin_labels = generated.plugin_labels;
        status.timestamp = status.timestamp.or(generated.timestamp);

        let container = generated.container_status.unwrap_or_default();
        let reported = status.container_status.get_or_insert_default();
        // As in Mesos, an executor may report a container that is nested in its own container.
        if reported.container_id.as_ref().map(root_container) != container.container_id.as_ref() {
            reported.container_id = container.container_id;
        }
        reported.executor_pid = container.executor_pid;
        reported.image = container.image;

        // An address on the cluster network carries the rights of its task's role, so only the
        // agent may report it.
        let mut networks = reported.network_infos.iter().chain(&container.network_infos);
        if reported.network_infos.is_empty() || networks.any(|it| is_cluster_network(it.name())) {
            reported.network_infos = container.network_infos;
        }

        // An evicted executor sees an ordinary SHUTDOWN, so it cannot know the reason.
        if matches!(status.state(), TaskState::TaskKilled | TaskState::TaskFailed)
            && let Some(evicted) = self.evicted_status(now, key)
        {
            status.state = evicted.state;
            status.reason = evicted.reason;
            status.message = evicted.message;
        }

        let cause = self.tasks.get(key).and_then(Task::kill_cause);
        if cause == Some(KillCause::Draining)
            && matches!(status.state(), TaskState::TaskKilling | TaskState::TaskKilled)
        {
            status.reason = Some(Reason::AgentDraining as i32);
        }
    }

    /// Handles the unacknowledged status updates that an executor resends in SUBSCRIBE. If
    /// `updates` contains a task's latest status, the agent has already processed that update and
    /// the task's earlier updates. The agent acknowledges these updates without processing them
    /// again, even if it no longer remembers their uuids.
    ///
    /// Returns `false` if updates are left over after [`REPLAYED_UPDATES_MAX`] acknowledgements.
    pub(super) fn replay_updates(
        &mut self,
        now: Now,
        key: &ExecutorKey,
        updates: Vec<call::Update>,
    ) -> bool {
        let mut last_processed: BTreeMap<TaskId, usize> = BTreeMap::new();
        for (index, update) in updates.iter().enumerate() {
            let id = TaskId::from(&update.status.task_id);
            let task = self.tasks.get(&(key.0.clone(), id.clone()));
            let newest = task.and_then(Task::latest);
            if newest.is_some_and(|newest| newest.uuid == update.status.uuid) {
                last_processed.insert(id, index);
            }
        }

        let mut acknowledged = 0;
        for (index, update) in updates.into_iter().enumerate() {
            if acknowledged == REPLAYED_UPDATES_MAX {
                return false;
            }

            let id = TaskId::from(&update.status.task_id);
            let uuid = update.status.uuid.as_deref().and_then(Uuid16::from_slice);
            match (last_processed.get(&id), uuid) {
                (Some(last), Some(uuid)) if index <= *last => {
                    self.acknowledge_to_executor(key, &id, uuid);
                    acknowledged += 1;
                }
                // Skip an invalid update, so that it does not make the whole SUBSCRIBE call fail.
                _ if super::validation::validate_update(&update.status, &key.1).is_err() => {
                    self.statistics.updates_invalid += 1;
                }
                // Ignore the error for a full backlog. The update stays unacknowledged, so the
                // executor sends it again with its next SUBSCRIBE.
                _ => {
                    if self.executor_update(now, key, update.status).is_ok() {
                        acknowledged += 1;
                    }
                }
            }
        }
        true
    }

    fn acknowledge_to_executor(&mut self, key: &ExecutorKey, task: &TaskId, uuid: Uuid16) {
        self.send_event(key, event::Type::Acknowledged, |event| {
            event.acknowledged = Some(event::Acknowledged {
                task_id: task.into(),
                uuid: Bytes::copy_from_slice(uuid.as_bytes()),
            });
        });
    }
}

/// Returns the id of the top-level container that `id` is nested in, or `id` itself if it has no
/// parent.
fn root_container(id: &v1::ContainerId) -> &v1::ContainerId {
    std::iter::successors(Some(id), |id| id.parent.as_deref()).last().unwrap_or(id)
}
