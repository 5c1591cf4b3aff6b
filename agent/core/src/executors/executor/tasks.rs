//! The tasks of an executor, and the size of their container.

use std::collections::BTreeMap;

use mezzo_proto::v1;
use mezzo_types::{Resources, TaskId};

use crate::executors::queue::Batch;
use crate::executors::{Executor, ExecutorKey, ExecutorPhase};
use crate::identity::launch_order;
use crate::tasks::{Assignment, Task, TaskKey, Tasks};

impl Executor {
    pub(crate) fn has_task(&self, id: &TaskId) -> bool {
        self.tasks.contains_key(id)
    }

    /// Returns whether the executor has no live tasks.
    pub(crate) fn is_idle(&self) -> bool {
        self.tasks.is_empty()
    }

    pub(crate) fn task_keys(&self, key: &ExecutorKey) -> impl Iterator<Item = TaskKey> {
        self.tasks.keys().map(|id| (key.0.clone(), id.clone()))
    }

    /// Returns the queued tasks that `matches` accepts, together with the other tasks of their task
    /// groups.
    pub(crate) fn queued_with_groups(
        &self,
        key: &ExecutorKey,
        matches: impl Fn(&TaskId) -> bool,
    ) -> Vec<TaskKey> {
        let batches = self.queue.batches().filter(|batch| batch.tasks.iter().any(&matches));
        batches.flat_map(|batch| &batch.tasks).map(|id| (key.0.clone(), id.clone())).collect()
    }

    /// Returns the resources of the executor and its tasks.
    pub(crate) fn resources(&self) -> &Resources {
        &self.resources
    }

    /// Queues tasks for delivery after the container's next resize. The caller must also add each
    /// task with [`Self::adopt`].
    pub(crate) fn enqueue(&mut self, batch: Batch) {
        self.queue.push(batch);
    }

    /// Adds a new or recovered task. During recovery, call [`Self::rebuild_queue`] after all tasks
    /// have been added.
    pub(crate) fn adopt(&mut self, id: TaskId, resources: &[v1::Resource]) {
        // Parsing cannot fail, because the resources were validated when the task was launched.
        let resources = Resources::from_proto(resources).unwrap_or_default();
        self.resources += &resources;
        self.tasks.insert(id, resources);
    }

    /// Queues the undelivered tasks in the order of their launches.
    pub(crate) fn rebuild_queue(&mut self, key: &ExecutorKey, tasks: &Tasks) {
        let mut batches = BTreeMap::new();
        for task in self.task_keys(key) {
            let assignment = tasks.get(&task).and_then(Task::assignment);
            if let Some(&Assignment { delivered: false, position, group, .. }) = assignment {
                let batch = batches
                    .entry(launch_order(position))
                    .or_insert(Batch { tasks: Vec::new(), group });
                batch.tasks.push(task.1);
            }
        }

        for batch in batches.into_values() {
            self.queue.push(batch);
        }
    }

    /// Removes a task. Returns whether the executor had the task.
    pub(crate) fn release(&mut self, id: &TaskId) -> bool {
        self.queue.remove(id);
        let Some(resources) = self.tasks.remove(id) else { return false };
        self.resources = self.resources.without(&resources);
        true
    }

    /// Removes and returns the next batch of tasks, if the executor is ready and its container has
    /// been resized for them.
    pub(crate) fn next_delivery(&mut self) -> Option<Batch> {
        if !self.is_ready() {
            return None;
        }
        let batch = self.queue.pop_ready()?;
        self.has_received_task = true;
        Some(batch)
    }

    /// Removes and returns the next queued group of a pod whose container is ready.
    pub(crate) fn next_group(&mut self) -> Option<Batch> {
        if self.phase != ExecutorPhase::Subscribed {
            return None;
        }
        self.has_received_task = true;
        self.queue.pop()
    }

    pub(crate) fn request_resize(&mut self) {
        self.queue.request_resize();
    }

    /// Starts the requested resize and returns its sequence number. Returns `None` if a resize is
    /// in progress or none was requested.
    pub(crate) fn begin_resize(&mut self) -> Option<u64> {
        self.queue.begin_resize()
    }

    /// Returns the queued tasks that depend on the resize `resize_seq`.
    pub(crate) fn added_by(&self, key: &ExecutorKey, resize_seq: u64) -> Vec<TaskKey> {
        self.queue.added_by(resize_seq).map(|id| (key.0.clone(), id.clone())).collect()
    }

    pub(crate) fn confirm_resize(&mut self, resize_seq: u64) {
        self.queue.confirm_resize(resize_seq);
    }
}
