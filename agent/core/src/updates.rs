//! Status updates: written down, then sent, until the framework's acknowledgement has come back.

use bytes::Bytes;
use mezzo_proto::internal::v1::{Acknowledge, StatusUpdate, agent_to_master};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::Source;
use mezzo_status_updates::{Acknowledged, Effect, Update};
use mezzo_types::{FrameworkId, Now, TaskId, Uuid16, is_terminal};

use crate::backlog::{Outgoing, delete_update, put_update};
use crate::core::Core;
use crate::effect::{Change, TaskStage};
use crate::record::text;
use crate::task::TaskKey;

impl Core {
    /// Makes `status` the task's newest: written down together with `changes`, then sent. A terminal
    /// one ends the task.
    pub(crate) fn report(
        &mut self,
        now: Now,
        key: &TaskKey,
        status: v1::TaskStatus,
        changes: Vec<Change>,
    ) {
        let uuid = self.ids.next_uuid();
        self.report_as(now, key, uuid, status, changes);
    }

    /// Reports that a command task is starting, and that it runs. Both are true as soon as there is a process, and are written down
    /// at once.
    pub(crate) fn report_running(&mut self, now: Now, key: &TaskKey, mut changes: Vec<Change>) {
        let starting = self.status(now, key, TaskState::TaskStarting, Source::Executor);
        let uuid = self.ids.next_uuid();
        // The record of the task comes with the next update.
        self.add_update(now, key, uuid, starting, &mut changes);
        let running = self.status(now, key, TaskState::TaskRunning, Source::Executor);
        self.report(now, key, running, changes);
    }

    /// Reports an update that somebody else made, who knows it by `uuid`.
    pub(crate) fn report_as(
        &mut self,
        now: Now,
        key: &TaskKey,
        uuid: Uuid16,
        status: v1::TaskStatus,
        mut changes: Vec<Change>,
    ) {
        let terminal = is_terminal(status.state());
        let Some(task) = self.tasks.get(key) else { return };
        let left = task.executor().filter(|_| terminal).cloned();
        if self.add_update(now, key, uuid, status, &mut changes) {
            self.record_task(key, &mut changes);
        }
        self.persist(changes, false);
        self.view_task(key);
        self.leave_executor(key, left.as_ref());
    }

    /// Makes `status` the newest of a known task, and adds an update that is to be written down next. Returns whether the record of
    /// the task changes, too.
    fn add_update(
        &mut self,
        now: Now,
        key: &TaskKey,
        uuid: Uuid16,
        mut status: v1::TaskStatus,
        changes: &mut Vec<Change>,
    ) -> bool {
        status.uuid = Some(Bytes::copy_from_slice(uuid.as_bytes()));
        // A part of a received message would keep all of it in memory.
        status.data = status.data.map(|data| Bytes::copy_from_slice(&data));
        let terminal = is_terminal(status.state());
        let Some(mut task) = self.tasks.remove(key) else { return false };
        let before = task.bytes();
        let same_state = task.latest.as_ref().is_some_and(|latest| latest.state == status.state);
        task.note_status(&status);
        if terminal {
            *self.statistics.tasks_ended.entry(status.state()).or_default() += 1;
            // A command task is its own executor.
            self.statistics.executors_ended += u64::from(task.part.is_none());
            self.cancel_timers(key, &task);
            task.stage = TaskStage::Ended;
            task.kill = None;
            task.completion_due_ns = None;
            task.checks = None;
            task.drop_data();
        }
        self.tasks.insert(key.clone(), task);
        self.recount_task(key, before);
        let after = self.position.next();
        let number = self.next_record(key, &status);
        changes.extend(number.map(|number| put_update(key, number, &status)));
        let body = Outgoing::new(status, after, number);
        self.update_memory.take(&key.0, body.bytes);
        let pushed = self.updates.push(now, key.clone(), Update { uuid, terminal, body });
        debug_assert!(pushed.is_ok(), "an ended task makes no updates");
        number.is_none() || !same_state
    }

    /// Reports the ending of a task, or just forgets the task if nobody waits for it.
    pub(crate) fn end(&mut self, now: Now, key: &TaskKey, status: v1::TaskStatus) {
        if self.tasks.get(key).is_some_and(|task| task.forsaken) {
            self.forget_task(key);
        } else {
            self.report(now, key, status, Vec::new());
        }
    }

    pub(crate) fn acknowledge(&mut self, now: Now, message: &Acknowledge) {
        let key = (
            FrameworkId::from(message.framework_id.as_str()),
            TaskId::from(message.task_id.as_str()),
        );
        let first = self.updates.pending(&key).next().map(|update| &update.body);
        let (number, bytes) = first.map_or((None, 0), |first| (first.number, first.bytes));
        let acknowledged = Uuid16::from_slice(&message.uuid)
            .and_then(|uuid| self.updates.acknowledge(now, &key, uuid).ok());
        match acknowledged {
            None => {
                self.statistics.acknowledgements_invalid += 1;
                return;
            }
            Some(Acknowledged::Duplicate) => {}
            Some(Acknowledged::Advanced) => {
                self.update_memory.give_back(&key.0, bytes);
                let mut changes = Vec::from_iter(number.map(|number| delete_update(&key, number)));
                // The newest status outlives its acknowledgement in the record of the task.
                if number.is_none() || self.updates.pending(&key).next().is_none() {
                    self.record_task(&key, &mut changes);
                }
                self.persist(changes, false);
                self.tell_owed(now, &key);
            }
            Some(Acknowledged::Closed) => {
                self.update_memory.give_back(&key.0, bytes);
                self.forget_task(&key);
            }
        }
        self.statistics.acknowledgements_valid += 1;
    }

    /// Hands on what is due, over the link that the master confirmed.
    pub(crate) fn forward_updates(&mut self) {
        while let Some(Effect::Send { stream, update }) = self.updates.poll_effect() {
            let Some(link) = self.link.as_ref().filter(|link| link.registered.is_some()) else {
                continue;
            };
            let latest = self.tasks.get(&stream).and_then(|task| task.latest.as_ref());
            let latest_state = latest.map_or(update.body.status.state, |latest| latest.state);
            let message = StatusUpdate {
                framework_id: text(&stream.0),
                status: Some(*update.body.status),
                latest_state,
            };
            let id = link.id;
            self.send(
                id,
                agent_to_master::Message::StatusUpdate(Box::new(message)),
                update.body.after,
            );
        }
    }
}
