//! Read access to the state and the addresses of tasks, for DNS.

use std::net::IpAddr;

use mezzo_proto::v1::framework_info::capability::Type as Capability;
use mezzo_proto::v1::{NetworkInfo, TaskState};
use mezzo_types::{AgentId, FrameworkId, Resources, TaskId};

use crate::master::Master;

/// The evidence that a task still runs, best first. Names and stable addresses lead to the tasks
/// with the best standing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// The agent is in touch with the masters, or has lost them together with most agents.
    Confirmed,
    /// The agent is silent.
    Unconfirmed,
    /// The agent is unreachable, or its machine has failed a probe during its silence.
    PresumedLost,
}

/// The state of a task, and the place at which it runs.
#[derive(Debug, Clone, Copy)]
pub struct TaskLocation<'a> {
    pub state: TaskState,
    /// Always `Confirmed` unless the framework has the capability AGENT_CONDITIONS.
    pub standing: Standing,
    /// The last known state, unless the task is confirmed.
    pub doubted_state: Option<TaskState>,
    /// False after a failover, until the agent has reported the task's details.
    pub is_described: bool,
    pub agent: &'a AgentId,
    pub agent_address: Option<IpAddr>,
    /// The networks in the task's newest status.
    pub networks: &'a [NetworkInfo],
    pub resources: &'a Resources,
    pub role: &'a str,
}

impl Master {
    /// Returns the location of a task that has not completed.
    pub fn locate_task(&self, framework: &FrameworkId, id: &TaskId) -> Option<TaskLocation<'_>> {
        let task = self.frameworks.task(framework, id)?;
        let container =
            task.last_status.as_ref().and_then(|status| status.container_status.as_ref());

        let condition = self.conditions.get(&task.agent);
        let is_presumed_lost = task.unreachable_since_unix_ns.is_some()
            || condition.suspicion.is_some_and(|suspicion| suspicion.is_presumed_lost);
        let has_opted_in =
            self.frameworks.get(framework)?.has_capability(Capability::AgentConditions);
        let standing = if has_opted_in && is_presumed_lost {
            Standing::PresumedLost
        } else if has_opted_in && condition.unconfirmed_since_unix_ns.is_some() {
            Standing::Unconfirmed
        } else {
            Standing::Confirmed
        };

        Some(TaskLocation {
            state: task.visible_state(),
            standing,
            doubted_state: (standing != Standing::Confirmed).then_some(task.state),
            is_described: task.described,
            agent: &task.agent,
            agent_address: self.agents.get(&task.agent).and_then(|agent| agent.routable_address()),
            networks: container.map_or(&[], |container| &container.network_infos),
            resources: &task.resources,
            role: &task.role,
        })
    }

    /// Returns the tasks of an agent that have not completed.
    pub fn tasks_on(&self, agent: &AgentId) -> impl Iterator<Item = &(FrameworkId, TaskId)> {
        self.agents.get(agent).into_iter().flat_map(|agent| agent.tasks())
    }

    /// Returns whether agents have yet to report their tasks after a failover.
    pub fn awaits_task_reports(&self) -> bool {
        !self.agents.recovered().is_empty() || !self.descriptions.is_empty()
    }
}
