//! [`Executors`]: all live executors, and the index of their deadlines.

use std::collections::BTreeMap;

use super::{Executor, ExecutorKey};
use crate::containers::Containers;
use crate::frameworks::Frameworks;
use crate::input::ExecutorStreamId;
use crate::invariants::Violation;
use crate::tasks::{TaskKey, Tasks};
use crate::timers::Timers;

/// All live executors. Callers change an executor through [`Executors::update`], so its timer
/// always matches its state.
#[derive(Debug, Default)]
pub(crate) struct Executors {
    by_key: BTreeMap<ExecutorKey, Executor>,
    timers: Timers<ExecutorKey>,
}

impl Executors {
    pub(crate) fn contains(&self, key: &ExecutorKey) -> bool {
        self.by_key.contains_key(key)
    }

    pub(crate) fn get(&self, key: &ExecutorKey) -> Option<&Executor> {
        self.by_key.get(key)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ExecutorKey, &Executor)> {
        self.by_key.iter()
    }

    pub(crate) fn keys(&self) -> Vec<ExecutorKey> {
        self.by_key.keys().cloned().collect()
    }

    /// Returns the keys of an executor's live tasks.
    pub(crate) fn task_keys(&self, key: &ExecutorKey) -> Vec<TaskKey> {
        self.get(key).into_iter().flat_map(|executor| executor.task_keys(key)).collect()
    }

    pub(super) fn insert(
        &mut self,
        key: ExecutorKey,
        executor: Executor,
        frameworks: &mut Frameworks,
    ) {
        frameworks.add_member(&key.0, &executor.top_level_role(), executor.bytes());
        self.timers.reschedule(None, executor.due_ns(), || key.clone());
        self.by_key.insert(key, executor);
    }

    /// Changes an executor, then adjusts its timer. Returns `None` for an unknown executor.
    pub(crate) fn update<R>(
        &mut self,
        key: &ExecutorKey,
        change: impl FnOnce(&mut Executor) -> R,
    ) -> Option<R> {
        let executor = self.by_key.get_mut(key)?;
        let due_ns = executor.due_ns();
        let result = change(executor);
        self.timers.reschedule(due_ns, executor.due_ns(), || key.clone());
        Some(result)
    }

    pub(super) fn remove(
        &mut self,
        key: &ExecutorKey,
        frameworks: &mut Frameworks,
    ) -> Option<Executor> {
        let executor = self.by_key.remove(key)?;
        frameworks.remove_member(&key.0, &executor.top_level_role(), executor.bytes());
        self.timers.reschedule(executor.due_ns(), None, || key.clone());
        Some(executor)
    }

    pub(crate) fn stream_closed(&mut self, stream: ExecutorStreamId) {
        for executor in self.by_key.values_mut() {
            executor.forget_stream(stream);
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.timers.next()
    }

    pub(crate) fn pop_timer(&mut self, until_ns: u64) -> Option<ExecutorKey> {
        let key = self.timers.pop(until_ns)?;
        self.update(&key, Executor::clear_deadline);
        Some(key)
    }

    pub(crate) fn check_invariants(
        &self,
        tasks: &Tasks,
        containers: &Containers,
    ) -> Result<(), Violation> {
        let mut expected = Timers::default();
        for (key, executor) in &self.by_key {
            if !containers.contains(executor.container()) {
                return Err(Violation::NoExecutorContainer(key.clone()));
            }
            executor.check_invariants(key, tasks)?;
            expected.reschedule(None, executor.due_ns(), || key.clone());
        }

        if let Some(key) = expected.first_missing_in(&self.timers) {
            return Err(Violation::NoExecutorTimer(key.clone()));
        }
        match self.timers.first_missing_in(&expected) {
            Some(key) => Err(Violation::StrayTimer(format!("Executor({key:?})"))),
            None => Ok(()),
        }
    }
}
