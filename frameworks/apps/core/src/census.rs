//! The strays on each agent, according to the last inventory.
//!
//! No task holds a project's volume, so an offer does not show that a task which is newer than the
//! backup still writes to that volume. A hold does not suffice either: a stray that is stopping
//! begins no hold, and an agent that returns makes offers before its strays are found.

use std::collections::BTreeMap;

use mezzo_types::{AgentId, TaskId};

#[derive(Default, PartialEq)]
pub(crate) struct Census {
    strays: BTreeMap<AgentId, Vec<TaskId>>,
}

impl Census {
    /// Returns the census of agents without strays.
    pub fn new(agents: impl Iterator<Item = AgentId>) -> Census {
        Census { strays: agents.map(|agent| (agent, Vec::new())).collect() }
    }

    pub fn add_stray(&mut self, agent: AgentId, task: TaskId) {
        self.strays.entry(agent).or_default().push(task);
    }

    pub fn has_strays(&self) -> bool {
        self.strays.values().any(|tasks| !tasks.is_empty())
    }

    /// Returns `None` if the inventory has not listed the agent.
    pub fn strays_on(&self, agent: &AgentId) -> Option<&[TaskId]> {
        self.strays.get(agent).map(Vec::as_slice)
    }

    /// Removes a task that has become an instance.
    pub fn remove_stray(&mut self, agent: &AgentId, task: &TaskId) {
        if let Some(tasks) = self.strays.get_mut(agent) {
            tasks.retain(|other| other != task);
        }
    }
}
