//! [`Queue`]: the undelivered tasks of an executor, and the container resizes that they wait for.

use std::collections::VecDeque;

use mezzo_types::TaskId;

/// Tasks that are delivered together: a task group or a single task.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(super) tasks: Vec<TaskId>,
    pub(super) group: bool,
}

/// The undelivered tasks of an executor. Each task waits until the container has been resized to
/// include its resources. Resizes are numbered from 1; the number is the `resize_seq` field of
/// effects and events. Number 0 stands for the container's initial size.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Batches in the order of their arrival. Each has the number of the container resize that it
    /// must wait for.
    batches: VecDeque<(Batch, u64)>,
    requested_seq: u64,
    confirmed_seq: u64,
    resizing: bool,
}

impl Queue {
    /// Creates a queue with the executor's first batch of tasks. The container starts with the
    /// resources of these tasks, so they need not wait until it is resized.
    pub(super) fn with_first(initial_batch: Batch) -> Self {
        Queue { batches: [(initial_batch, 0)].into(), ..Queue::default() }
    }

    pub(super) fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.batches.iter().map(|(batch, _)| batch)
    }

    /// Queues a batch for delivery after the container's next resize.
    pub(super) fn push(&mut self, batch: Batch) {
        self.batches.push_back((batch, self.requested_seq + 1));
    }

    /// Removes and returns the first batch once the container has been resized to include the
    /// batch's resources.
    pub(super) fn pop_ready(&mut self) -> Option<Batch> {
        self.batches
            .pop_front_if(|(_, resize)| *resize <= self.confirmed_seq)
            .map(|(batch, _)| batch)
    }

    /// Removes and returns the first batch without waiting for a resize.
    pub(super) fn pop(&mut self) -> Option<Batch> {
        self.batches.pop_front().map(|(batch, _)| batch)
    }

    /// Returns the tasks whose resources the resize `resize_seq` adds to the container.
    pub(super) fn added_by(&self, resize_seq: u64) -> impl Iterator<Item = &TaskId> {
        let added = self.confirmed_seq + 1..=resize_seq;
        let batches = self.batches.iter().filter(move |(_, resize)| added.contains(resize));
        batches.flat_map(|(batch, _)| &batch.tasks)
    }

    pub(super) fn remove(&mut self, task: &TaskId) {
        self.batches.retain_mut(|(batch, _)| {
            batch.tasks.retain(|queued| queued != task);
            !batch.tasks.is_empty()
        });
    }

    pub(super) fn clear(&mut self) {
        self.batches.clear();
    }

    pub(super) fn request_resize(&mut self) {
        self.requested_seq += 1;
    }

    /// Starts the requested resize of the container and returns its sequence number. Returns `None`
    /// if a resize is in progress or none was requested. Requests that arrive during a resize are
    /// merged into the next resize.
    pub(super) fn begin_resize(&mut self) -> Option<u64> {
        if self.resizing || self.confirmed_seq >= self.requested_seq {
            return None;
        }
        self.resizing = true;
        Some(self.requested_seq)
    }

    pub(super) fn confirm_resize(&mut self, resize_seq: u64) {
        self.confirmed_seq = self.confirmed_seq.max(resize_seq);
        self.resizing = false;
    }
}
