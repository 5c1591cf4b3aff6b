//! [`Tasks`]: all tasks, and the index of their deadlines.

use std::collections::BTreeMap;

use mezzo_agent_container::CheckKind;
use mezzo_types::{FrameworkId, TaskId, is_terminal};

use super::task::Deadlines;
use super::{Task, TaskKey};
use crate::containers::Containers;
use crate::executors::Executors;
use crate::frameworks::Frameworks;
use crate::invariants::Violation;
use crate::timers::Timers;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TaskTimer {
    /// The grace period of a kill expires.
    Kill(TaskKey),
    /// The task reaches its `max_completion_time`.
    Completion(TaskKey),
    Check(TaskKey, CheckKind),
}

/// All tasks. A task changes only through [`Tasks::update`], so its timers and its memory
/// accounting always match its state.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    by_key: BTreeMap<TaskKey, Task>,
    timers: Timers<TaskTimer>,
}

impl Tasks {
    pub(crate) fn contains(&self, key: &TaskKey) -> bool {
        self.by_key.contains_key(key)
    }

    pub(crate) fn get(&self, key: &TaskKey) -> Option<&Task> {
        self.by_key.get(key)
    }

    /// Returns the task unless it has ended.
    pub(crate) fn live(&self, key: &TaskKey) -> Option<&Task> {
        self.get(key).filter(|task| !task.has_ended())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&TaskKey, &Task)> {
        self.by_key.iter()
    }

    pub(crate) fn of_framework(&self, id: FrameworkId) -> impl Iterator<Item = (&TaskKey, &Task)> {
        let first = (id.clone(), TaskId::from(""));
        self.by_key.range(first..).take_while(move |(key, _)| key.0 == id)
    }

    pub(crate) fn keys_where(&self, include: impl Fn(&TaskKey, &Task) -> bool) -> Vec<TaskKey> {
        self.iter().filter(|(key, task)| include(key, task)).map(|(key, _)| key.clone()).collect()
    }

    pub(super) fn insert(&mut self, key: TaskKey, task: Task, frameworks: &mut Frameworks) {
        frameworks.add_member(&key.0, task.top_level_role(), task.bytes());
        reschedule(&mut self.timers, &key, Deadlines::default(), task.deadlines());
        self.by_key.insert(key, task);
    }

    /// Changes a task, then adjusts its timers and its framework's memory accounting. Returns
    /// `None` for an unknown task.
    pub(super) fn update<R>(
        &mut self,
        key: &TaskKey,
        frameworks: &mut Frameworks,
        change: impl FnOnce(&mut Task) -> R,
    ) -> Option<R> {
        let task = self.by_key.get_mut(key)?;
        let bytes = task.bytes();
        let deadlines = task.deadlines();
        let result = change(task);
        frameworks.resize_member(&key.0, task.top_level_role(), bytes, task.bytes());
        reschedule(&mut self.timers, key, deadlines, task.deadlines());
        Some(result)
    }

    pub(super) fn remove(&mut self, key: &TaskKey, frameworks: &mut Frameworks) -> Option<Task> {
        let task = self.by_key.remove(key)?;
        frameworks.remove_member(&key.0, task.top_level_role(), task.bytes());
        reschedule(&mut self.timers, key, task.deadlines(), Deadlines::default());
        Some(task)
    }

    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.timers.next()
    }

    pub(crate) fn pop_timer(&mut self, until_ns: u64) -> Option<TaskTimer> {
        self.timers.pop(until_ns)
    }

    pub(crate) fn check_invariants(
        &self,
        executors: &Executors,
        containers: &Containers,
    ) -> Result<(), Violation> {
        for (key, task) in &self.by_key {
            if task.has_ended() != task.latest().is_some_and(|latest| is_terminal(latest.state())) {
                return Err(Violation::EndedWithoutUpdate(key.clone()));
            }
            if task.has_ended() {
                continue;
            }

            if let Some(owner) = task.executor_key(key)
                && !executors.get(&owner).is_some_and(|executor| executor.has_task(&key.1))
            {
                return Err(Violation::TaskExecutorMismatch(owner, key.clone()));
            }
            if !task.container().is_some_and(|id| containers.contains(id)) {
                return Err(Violation::NoContainer(key.clone()));
            }
        }

        self.check_timers()
    }

    fn check_timers(&self) -> Result<(), Violation> {
        let mut expected = Timers::default();
        for (key, task) in &self.by_key {
            reschedule(&mut expected, key, Deadlines::default(), task.deadlines());
        }

        if let Some(timer) = expected.first_missing_in(&self.timers) {
            let (TaskTimer::Kill(key) | TaskTimer::Completion(key) | TaskTimer::Check(key, _)) =
                timer;
            return Err(Violation::NoTimer(key.clone()));
        }
        match self.timers.first_missing_in(&expected) {
            Some(timer) => Err(Violation::StrayTimer(format!("{timer:?}"))),
            None => Ok(()),
        }
    }
}

fn reschedule(timers: &mut Timers<TaskTimer>, key: &TaskKey, old: Deadlines, new: Deadlines) {
    let check = |kind| TaskTimer::Check(key.clone(), kind);
    timers.reschedule(old.kill_ns, new.kill_ns, || TaskTimer::Kill(key.clone()));
    timers.reschedule(old.completion_ns, new.completion_ns, || TaskTimer::Completion(key.clone()));
    for (index, kind) in CheckKind::PERIODIC.into_iter().enumerate() {
        timers.reschedule(old.checks_ns[index], new.checks_ns[index], || check(kind));
    }
}
