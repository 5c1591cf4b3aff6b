//! Adds and removes orphan tasks: tasks of removed frameworks that their agents are still shutting
//! down.
//!
//! As in Mesos, the tasks of a removed framework enter the history at once, as killed. Orphan tasks
//! are a separate list, because the history can drop a task, or its framework, while the task still
//! runs.

use std::collections::{BTreeSet, HashMap};

use mezzo_proto::v1;
use mezzo_types::{AgentId, FrameworkId};

use super::State;
use crate::view::pages::Pages;
use crate::view::role::Direction;
use crate::view::task::TaskEntry;

/// Maximum total size of the orphan tasks, in bytes; further tasks are not listed. Enough for about
/// 150,000 typical tasks. The limit is needed because orphan tasks are not charged to any
/// principal's memory budget.
const ORPHANS_BYTES_MAX: usize = 64 << 20;

/// Maximum length of an orphan task's name, so that a few long names cannot use up
/// [`ORPHANS_BYTES_MAX`].
const NAME_CHARACTERS_MAX: usize = 255;

#[derive(Debug, Default)]
pub(in crate::view) struct Orphans {
    pub(in crate::view) tasks: Pages<TaskEntry>,
    /// Positions in `tasks` of the orphan tasks of each framework on each agent.
    index: HashMap<(FrameworkId, AgentId), BTreeSet<usize>>,
    bytes: usize,
}

impl Orphans {
    /// Removes and returns the last task of a framework on an agent.
    fn pop(&mut self, key: &(FrameworkId, AgentId)) -> Option<TaskEntry> {
        let Some(position) = self.index.get_mut(key)?.pop_last() else {
            self.index.remove(key);
            return None;
        };

        let task = self.tasks.swap_remove(position)?;
        if let Some(moved) = self.tasks.get(position)
            && let Some(positions) = self.index.get_mut(&key_of(moved))
        {
            positions.remove(&self.tasks.len());
            positions.insert(position);
        }
        self.bytes -= task.size();
        Some(task)
    }
}

fn key_of(task: &TaskEntry) -> (FrameworkId, AgentId) {
    (task.framework_id().into(), task.agent_id().into())
}

impl State {
    pub(super) fn put_orphan_task(&mut self, mut task: v1::Task) {
        if let Some(known) = self.task(&task.framework_id.value, &task.task_id.value) {
            known.name().clone_into(&mut task.name);
            task.user = known.user().map(str::to_owned);
        }
        task.name = task.name.chars().take(NAME_CHARACTERS_MAX).collect();

        let task = TaskEntry::new(task, None);
        if self.orphans.bytes + task.size() > ORPHANS_BYTES_MAX {
            return;
        }

        self.count_orphan_task(&task, Direction::Add);
        self.orphans.bytes += task.size();
        let positions = self.orphans.index.entry(key_of(&task)).or_default();
        positions.insert(self.orphans.tasks.push(task));
    }

    pub(super) fn remove_orphan_tasks(&mut self, framework: FrameworkId, agent: AgentId) {
        let key = (framework, agent);
        while let Some(task) = self.orphans.pop(&key) {
            self.count_orphan_task(&task, Direction::Subtract);
        }
    }

    /// Adds a task's resources to the allocations of its role and its agent, or subtracts them.
    fn count_orphan_task(&mut self, task: &TaskEntry, direction: Direction) {
        let resources = task.resources();
        self.roles.update_allocated(&resources, direction);
        let agent = AgentId::from(task.agent_id());
        self.update_load(&agent, |load| load.allocated.change(&resources, direction));
    }
}
