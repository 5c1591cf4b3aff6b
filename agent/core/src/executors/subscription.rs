//! SUBSCRIBE, and the delivery of queued tasks.

use std::collections::BTreeSet;

use mezzo_proto::v1::executor::{call, event};
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{Now, TaskId};

use super::queue::Batch;
use super::{Executor, ExecutorKey};
use crate::core::Core;
use crate::effect::ExecutorEvent;
use crate::input::ExecutorStreamId;
use crate::tasks::{Task, TaskKey};

impl Core {
    pub(super) fn subscribe_executor(
        &mut self,
        now: Now,
        key: &ExecutorKey,
        stream: ExecutorStreamId,
        subscribe: call::Subscribe,
    ) {
        self.executors.update(key, |executor| executor.connect(stream, &mut self.output));
        let Some(executor) = self.executors.get(key) else { return };
        if executor.is_terminating() || self.departure.has_begun() {
            // The executor is terminating, or the agent is leaving the cluster. Answer SUBSCRIBE
            // with SHUTDOWN, but do not restart the executor's shutdown grace period.
            self.send_event(key, event::Type::Shutdown, |_| {});
            return;
        }

        let is_first_since_start = executor.must_subscribe();
        if is_first_since_start {
            self.executors.update(key, Executor::subscribe);
            self.persist_executor(key, Vec::new());
        }

        // Executors expect SUBSCRIBED as the first event, so it must precede the acknowledgements
        // of replayed updates.
        self.send_subscribed(key);
        if !self.replay_updates(now, key, subscribe.unacknowledged_updates) {
            let reason = "the executor must subscribe again with its remaining updates";
            self.executors.update(key, |executor| executor.close_stream(reason, &mut self.output));
            return;
        }

        let received =
            subscribe.unacknowledged_tasks.iter().map(|task| TaskId::from(&task.task_id));
        for task in self.undeliverable_tasks(key, &received.collect()) {
            let message = "The task was not delivered: the agent's connection to the executor broke before \
                 the task arrived";
            // Only a restart makes a task undeliverable that is still queued.
            let restarted =
                is_first_since_start || self.tasks.get(&task).is_some_and(Task::is_undelivered);
            let reason =
                if restarted { Reason::AgentRestarted } else { Reason::ExecutorUnregistered };
            self.end_interrupted_launch(now, &task, reason, message);
        }

        if self.executors.get(key).is_some_and(Executor::is_unneeded) {
            self.shut_down_executor(now, key);
            return;
        }

        self.publish_executor(key);
        self.deliver_tasks(key);
        // Earlier KILL events may have been lost with the previous stream.
        for task in self.executors.task_keys(key) {
            self.send_pending_kill(key, &task);
        }
    }

    fn send_subscribed(&mut self, key: &ExecutorKey) {
        let (Some(executor), Some(framework)) =
            (self.executors.get(key), self.frameworks.info(&key.0))
        else {
            return;
        };

        let subscribed = event::Subscribed {
            executor_info: executor.info().clone(),
            framework_info: (**framework).clone(),
            agent_info: self.identity.info().clone(),
            container_id: Some(executor.container().to_proto()),
        };
        self.send_event(key, event::Type::Subscribed, |event| event.subscribed = Some(subscribed));
    }

    /// Returns the tasks that can no longer be delivered to the executor:
    ///
    /// - tasks that were sent, have no status yet, and are missing from `received`;
    /// - queued tasks whose secrets were lost in an agent restart, and the other tasks of their
    ///   task groups.
    fn undeliverable_tasks(&self, key: &ExecutorKey, received: &BTreeSet<TaskId>) -> Vec<TaskKey> {
        let Some(executor) = self.executors.get(key) else { return Vec::new() };
        let unconfirmed = |task: &Task| !task.is_undelivered() && task.latest().is_none();
        let lost = executor.task_keys(key).filter(|task| {
            !received.contains(&task.1) && self.tasks.get(task).is_some_and(unconfirmed)
        });
        lost.chain(self.queued_without_secrets(key)).collect()
    }

    /// Returns the queued tasks whose secrets were lost in an agent restart, and the other tasks of
    /// their groups.
    pub(super) fn queued_without_secrets(&self, key: &ExecutorKey) -> Vec<TaskKey> {
        let Some(executor) = self.executors.get(key) else { return Vec::new() };
        executor.queued_with_groups(key, |id| {
            let task = self.tasks.get(&(key.0.clone(), id.clone()));
            task.is_some_and(|task| task.spec().has_lost_secrets())
        })
    }

    pub(super) fn deliver_tasks(&mut self, key: &ExecutorKey) {
        while let Some(batch) = self.executors.update(key, Executor::next_delivery).flatten() {
            self.deliver_batch(key, batch);
        }
    }

    fn deliver_batch(&mut self, key: &ExecutorKey, batch: Batch) {
        let keys: Vec<TaskKey> = batch.tasks.into_iter().map(|id| (key.0.clone(), id)).collect();
        let mut tasks = Vec::new();
        let mut changes = Vec::new();
        for task in &keys {
            tasks.extend(self.update_task(task, Task::deliver));
            self.record_task(task, &mut changes);
        }

        // Checkpoint the delivery before sending the event, so that a restarted agent never
        // delivers a task twice.
        self.output.persist(changes);
        for task in &keys {
            self.publish_task(task);
        }

        let event = if batch.group && !tasks.is_empty() {
            Some(ExecutorEvent::LaunchGroup(tasks))
        } else {
            tasks.pop().map(ExecutorEvent::Launch)
        };
        if let (Some(executor), Some(event)) = (self.executors.get(key), event) {
            executor.send(event, &mut self.output);
        }
    }
}
