//! Status updates of tasks. The agent checkpoints an update, then sends it until the framework
//! acknowledges it.

mod backlog;
mod nesting;

use bytes::Bytes;
use mezzo_proto::internal::v1::{Acknowledge, StatusUpdate, agent_to_master};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::framework_info::capability::Type as Capability;
use mezzo_proto::v1::task_status::Source;
use mezzo_status_updates::AcknowledgeOutcome;
use mezzo_types::{Now, Position, Uuid16, is_terminal};

pub(crate) use self::backlog::{UpdateOwner, UpdateRecords, Updates};
pub(crate) use self::nesting::limit_nesting;
use crate::core::Core;
use crate::effect::Change;
use crate::tasks::TaskKey;

impl Core {
    /// Checkpoints a new status of a task together with `changes`, then sends it. A terminal status
    /// ends the task.
    pub(crate) fn report(
        &mut self,
        now: Now,
        key: &TaskKey,
        status: v1::TaskStatus,
        changes: Vec<Change>,
    ) {
        let uuid = self.ids.next_uuid();
        self.report_with_uuid(now, key, uuid, status, changes);
    }

    /// Reports `TASK_RUNNING` for a command task. As in Mesos, `TASK_STARTING` comes first, unless
    /// the framework has the capability `COMPACT_UPDATES`. One checkpoint write stores the updates.
    pub(crate) fn report_running(&mut self, now: Now, key: &TaskKey, mut changes: Vec<Change>) {
        if !self.frameworks.has_capability(&key.0, Capability::CompactUpdates) {
            let starting = self.status(now, key, TaskState::TaskStarting, Source::Executor);
            let uuid = self.ids.next_uuid();
            // Reporting TASK_RUNNING below writes the task record.
            self.add_update(now, key, uuid, starting, &mut changes);
        }

        let running = self.status(now, key, TaskState::TaskRunning, Source::Executor);
        self.report(now, key, running, changes);
    }

    /// Like [`Self::report`], for an update whose uuid an executor has chosen.
    pub(crate) fn report_with_uuid(
        &mut self,
        now: Now,
        key: &TaskKey,
        uuid: Uuid16,
        status: v1::TaskStatus,
        mut changes: Vec<Change>,
    ) {
        let Some(task) = self.tasks.get(key) else { return };
        let mut former_executor = None;
        if is_terminal(status.state()) {
            former_executor = task.executor_key(key);
            *self.statistics.tasks_ended.entry(status.state()).or_default() += 1;
            // The agent itself acts as the executor of a command task, so the metrics also count
            // the end of such a task as the end of an executor.
            self.statistics.executors_ended += u64::from(former_executor.is_none());
        }

        if self.add_update(now, key, uuid, status, &mut changes) {
            self.record_task(key, &mut changes);
        }
        self.output.persist(changes);
        self.publish_task(key);

        if let Some(executor) = former_executor {
            self.release_from_executor(&executor, &key.1);
        }
    }

    /// Applies a status to its task, and queues the update to be sent once the next checkpoint
    /// write is durable. Returns whether the task record needs rewriting.
    pub(crate) fn add_update(
        &mut self,
        now: Now,
        key: &TaskKey,
        uuid: Uuid16,
        mut status: v1::TaskStatus,
        changes: &mut Vec<Change>,
    ) -> bool {
        status.uuid = Some(Bytes::copy_from_slice(uuid.as_bytes()));
        // Copy `data`. It shares the buffer of the received message, and would keep that whole
        // buffer in memory.
        status.data = status.data.map(|data| Bytes::copy_from_slice(&data));

        let Some(state_changed) = self.update_task(key, |task| task.apply_status(&status)) else {
            return false;
        };
        let Some(task) = self.tasks.get(key) else { return false };
        let owner = UpdateOwner {
            principal: self.frameworks.principal(&key.0),
            role: task.top_level_role(),
        };

        let separate_record =
            self.updates.push(now, key, owner, status, self.output.position().next());
        let in_task_record = separate_record.is_none();
        changes.extend(separate_record);
        in_task_record || state_changed
    }

    /// Sends a status without checkpointing or retrying it.
    pub(crate) fn send_status_once(
        &mut self,
        key: &TaskKey,
        mut status: v1::TaskStatus,
        after: Position,
    ) {
        let Some(link) = self.link.id() else { return };
        status.uuid = Some(Bytes::copy_from_slice(self.ids.next_uuid().as_bytes()));
        let latest_state = status.state;
        let update = StatusUpdate {
            framework_id: key.0.to_string(),
            status: Some(status),
            latest_state,
            last_launch: Some(self.identity.last_launch()),
        };
        self.output.send_after(
            link,
            agent_to_master::Message::StatusUpdate(Box::new(update)),
            after,
        );
    }

    pub(crate) fn acknowledge(&mut self, now: Now, message: Acknowledge) {
        let key: TaskKey = (message.framework_id.into(), message.task_id.into());
        if !self.tasks.contains(&key) {
            // The framework acknowledged an update that the agent did not store, and may now reuse
            // the task id. Discard deferred kills of the old task, for the same reason as in the
            // `Closed` case below.
            self.link.discard_deferred_kills(&key);
        }

        let mut changes = Vec::new();
        let Some(outcome) = self.updates.acknowledge(now, &key, &message.uuid, &mut changes) else {
            self.statistics.acknowledgements_invalid += 1;
            return;
        };
        self.statistics.acknowledgements_valid += 1;

        match outcome {
            AcknowledgeOutcome::Duplicate => {}
            AcknowledgeOutcome::Advanced => {
                let in_task_record = changes.is_empty();
                // Rewrite the task record if the acknowledged update is stored inside it. Also
                // rewrite it if no unacknowledged update is left, because then only the task record
                // can hold the task's latest status.
                if in_task_record || self.updates.pending(&key).next().is_none() {
                    self.record_task(&key, &mut changes);
                }
                self.output.persist(changes);
                self.report_postponed_check(now, &key);
            }
            AcknowledgeOutcome::Closed => {
                // The acknowledgement may have overtaken a deferred kill, so discard such kills.
                // Otherwise the agent would answer the kill with TASK_DROPPED, and the master would
                // apply that answer to a new task that reuses the id.
                self.link.discard_deferred_kills(&key);
                self.forget_task(now, &key);
            }
        }
    }
}
