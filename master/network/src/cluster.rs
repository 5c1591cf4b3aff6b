//! The facts about agents and tasks that the network takes from the core.

use mezzo_master_core::{AgentIdentity, Master, TaskLocation};
use mezzo_types::{AgentId, FrameworkId, TaskId};

/// Identifies a task in the cluster.
pub(crate) type TaskKey = (FrameworkId, TaskId);

/// Read access to the leader's agents and tasks.
pub trait Cluster {
    /// Returns an agent that is neither gone nor removed.
    fn agent(&self, id: &AgentId) -> Option<AgentIdentity<'_>>;

    /// Returns all such agents.
    fn agents(&self) -> Vec<AgentIdentity<'_>>;

    /// Returns a task that has not completed.
    fn task(&self, framework: &FrameworkId, id: &TaskId) -> Option<TaskLocation<'_>>;

    /// Returns all such tasks of an agent.
    fn tasks_on(&self, agent: &AgentId) -> Vec<(FrameworkId, TaskId)>;
}

impl Cluster for Master {
    fn agent(&self, id: &AgentId) -> Option<AgentIdentity<'_>> {
        self.agent_identity(id)
    }

    fn agents(&self) -> Vec<AgentIdentity<'_>> {
        self.agent_identities().collect()
    }

    fn task(&self, framework: &FrameworkId, id: &TaskId) -> Option<TaskLocation<'_>> {
        self.locate_task(framework, id)
    }

    fn tasks_on(&self, agent: &AgentId) -> Vec<TaskKey> {
        Master::tasks_on(self, agent).cloned().collect()
    }
}
