//! The tasks of an executor, and the size of their container.

use std::collections::BTreeMap;

use mezzo_proto::v1;
use mezzo_types::{Resources, TaskId};

use crate::allocation::allocate;
use crate::effect::Effect;
use crate::executors::queue::Batch;
use crate::executors::{Executor, ExecutorKey};
use crate::identity::launch_order;
use crate::output::Output;
use crate::tasks::{Assignment, Task, TaskKey, Tasks};

impl Executor {
    pub(crate) fn has_task(&self, id: &TaskId) -> bool {
        self.tasks.contains(id)
    }

    pub(crate) fn task_keys(&self, key: &ExecutorKey) -> impl Iterator<Item = TaskKey> {
        self.tasks.iter().map(|id| (key.0.clone(), id.clone()))
    }

    /// Returns the tasks of every queued batch that contains a matching task.
    pub(crate) fn queued_with(
        &self,
        key: &ExecutorKey,
        matches: impl Fn(&TaskId) -> bool,
    ) -> Vec<TaskKey> {
        let batches = self.queue.batches().filter(|batch| batch.tasks.iter().any(&matches));
        batches.flat_map(|batch| &batch.tasks).map(|id| (key.0.clone(), id.clone())).collect()
    }

    /// Returns the resources of the executor and its tasks.
    pub(crate) fn resources(&self, key: &ExecutorKey, tasks: &Tasks) -> Resources {
        // The resources were validated at the launch.
        let parse =
            |resources: &[v1::Resource]| Resources::from_proto(resources).unwrap_or_default();
        let mut own = self.info.resources.clone();
        allocate(&mut own, &self.role);
        let mut total = parse(&own);
        for task in self.task_keys(key).filter_map(|key| tasks.get(&key)) {
            total += &parse(&task.info().resources);
        }
        total
    }

    /// Adds tasks that wait for the next resize.
    pub(crate) fn enqueue(&mut self, batch: Batch) {
        self.tasks.extend(batch.tasks.iter().cloned());
        self.queue.push(batch);
    }

    /// Adds a recovered task. [`Self::rebuild_queue`] follows when all tasks are recovered.
    pub(crate) fn adopt(&mut self, id: TaskId) {
        self.tasks.insert(id);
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
        batches.into_values().for_each(|batch| self.queue.push(batch));
    }

    /// Removes a task. Returns whether the executor had the task.
    pub(crate) fn release(&mut self, id: &TaskId) -> bool {
        self.queue.remove(id);
        self.tasks.remove(id)
    }

    /// Removes the next batch if the executor is ready and its container has the batch's resources.
    pub(crate) fn next_delivery(&mut self) -> Option<Batch> {
        if !self.is_ready() {
            return None;
        }
        let batch = self.queue.pop_ready()?;
        self.used = true;
        Some(batch)
    }

    /// Resizes the container to the current resources, now or after the resize in progress.
    pub(crate) fn resize(&mut self, key: &ExecutorKey, tasks: &Tasks, output: &mut Output) {
        self.queue.request_resize();
        self.run_pending_resize(key, tasks, output);
    }

    pub(crate) fn confirm_resize(&mut self, grant: u64) {
        self.queue.confirm_resize(grant);
    }

    pub(crate) fn run_pending_resize(
        &mut self,
        key: &ExecutorKey,
        tasks: &Tasks,
        output: &mut Output,
    ) {
        let Some(grant) = self.queue.begin_resize() else { return };
        let (container, resources) = (self.container.clone(), self.resources(key, tasks));
        output.when_durable(|after| Effect::Update {
            container,
            of: key.clone(),
            resources,
            grant,
            after,
        });
    }
}
