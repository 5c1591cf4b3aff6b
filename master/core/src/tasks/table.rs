//! The tasks of one framework.

mod task;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use bytes::Bytes;
use mezzo_proto::v1::TaskStatus;
use mezzo_types::{IdMap, TaskId, Uuid16};

pub(crate) use self::task::{LaunchPosition, Task, without_secrets};

/// Tasks by id, with an index of those whose newest update the framework has not acknowledged.
#[derive(Default)]
pub(crate) struct Tasks {
    /// The tasks are boxed, because the map keeps its capacity after they have ended.
    by_id: IdMap<TaskId, Box<Task>>,
    unacknowledged: BTreeSet<TaskId>,
}

impl Tasks {
    pub(crate) fn get(&self, id: impl AsRef<str>) -> Option<&Task> {
        self.by_id.get(id.as_ref()).map(Box::as_ref)
    }

    pub(crate) fn get_mut(&mut self, id: &TaskId) -> Option<TaskMut<'_>> {
        let task = self.by_id.get_mut(id)?;
        Some(TaskMut { task, unacknowledged: &mut self.unacknowledged })
    }

    pub(crate) fn contains(&self, id: impl AsRef<str>) -> bool {
        self.by_id.contains_key(id.as_ref())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Task> {
        self.by_id.values().map(Box::as_ref)
    }

    /// Returns the tasks with an update that the framework has not acknowledged. These updates are
    /// resent when the framework resubscribes.
    pub(crate) fn unacknowledged(&self) -> impl Iterator<Item = &Task> {
        self.unacknowledged.iter().filter_map(|id| self.get(id))
    }

    /// Adds a task that has no updates yet.
    pub(crate) fn insert(&mut self, task: Task) {
        let id = task.id.clone();
        let before = self.by_id.insert(id.clone(), Box::new(task));
        if before.is_some_and(|before| before.unacknowledged.is_some()) {
            self.unacknowledged.remove(&id);
        }
    }

    pub(crate) fn remove(&mut self, id: &TaskId) -> Option<Task> {
        let task = self.by_id.swap_remove(id)?;
        if task.unacknowledged.is_some() {
            self.unacknowledged.remove(id);
        }
        Some(*task)
    }

    /// Returns whether the index agrees with the tasks.
    pub(crate) fn is_consistent(&self) -> bool {
        let waiting = self.iter().filter(|task| task.unacknowledged.is_some());
        self.unacknowledged == BTreeSet::from_iter(waiting.map(|task| task.id.clone()))
    }

    /// Returns the tasks in the order of their ids.
    pub(crate) fn into_sorted(mut self) -> impl Iterator<Item = Task> {
        self.by_id.sort_unstable_keys();
        self.by_id.into_values().map(|task| *task)
    }
}

/// Sorts the tasks, so that tests can compare masters with different histories.
impl fmt::Debug for Tasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(BTreeMap::from_iter(&self.by_id)).finish()
    }
}

/// Mutable access to a task that also keeps the index of unacknowledged updates consistent.
pub(crate) struct TaskMut<'a> {
    task: &'a mut Task,
    unacknowledged: &'a mut BTreeSet<TaskId>,
}

impl Deref for TaskMut<'_> {
    type Target = Task;

    fn deref(&self) -> &Task {
        self.task
    }
}

impl DerefMut for TaskMut<'_> {
    fn deref_mut(&mut self) -> &mut Task {
        self.task
    }
}

impl TaskMut<'_> {
    /// Keeps an update until the framework acknowledges it.
    pub(crate) fn await_acknowledgement(&mut self, update: Arc<TaskStatus>) {
        self.task.unacknowledged = Some(update);
        self.unacknowledged.insert(self.task.id.clone());
    }

    /// Takes the pending update if its UUID matches. Otherwise returns `None`.
    pub(crate) fn acknowledge(&mut self, uuid: &Bytes) -> Option<Arc<TaskStatus>> {
        let matches_uuid = |update: &mut Arc<TaskStatus>| update.uuid.as_ref() == Some(uuid);
        let update = self.task.unacknowledged.take_if(matches_uuid)?;
        self.unacknowledged.remove(&self.task.id);
        self.task.acknowledged = Uuid16::from_slice(uuid);
        Some(update)
    }
}
