//! The tasks that the records lack, according to the master's last list.
//!
//! No task holds a view, so an offer does not show that a task which is newer than the backup still
//! writes to that volume. A hold does not suffice either: a stray that is stopping begins no hold,
//! and an agent that returns makes offers before its strays are found.

use std::collections::BTreeMap;

use mezzo_apps_model::{App, InstanceId};
use mezzo_types::{AgentId, TaskId};

#[derive(Default, PartialEq)]
pub struct Strays {
    by_agent: BTreeMap<AgentId, Vec<TaskId>>,
}

impl Strays {
    /// Begins with the listed agents, and without strays.
    pub fn new(agents: impl Iterator<Item = AgentId>) -> Strays {
        Strays { by_agent: agents.map(|agent| (agent, Vec::new())).collect() }
    }

    pub fn add(&mut self, agent: AgentId, task: TaskId) {
        self.by_agent.entry(agent).or_default().push(task);
    }

    pub(crate) fn remove(&mut self, agent: &AgentId, task: &TaskId) {
        if let Some(tasks) = self.by_agent.get_mut(agent) {
            tasks.retain(|other| other != task);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_agent.values().all(Vec::is_empty)
    }

    /// Returns whether an agent runs a stray beside which `app` must not start; `None` if the list
    /// lacks the agent. Any app of the project may be the same writer under a new name.
    pub(crate) fn exclude(&self, app: &App, agent: &AgentId) -> Option<bool> {
        let tasks = self.by_agent.get(agent)?;
        let mut apps = tasks.iter().filter_map(|task| Some(InstanceId::parse(task.as_str())?.app));
        Some(apps.any(|id| id == app.id || (app.writes_mounts() && id.parent() == app.id.parent())))
    }
}
