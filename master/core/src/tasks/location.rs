//! Read access to the state and the addresses of tasks, for DNS.

use std::net::IpAddr;

use mezzo_proto::v1::framework_info::capability::Type as Capability;
use mezzo_proto::v1::{NetworkInfo, TaskState};
use mezzo_types::{AgentId, FrameworkId, Resources, TaskId};

use crate::master::Master;

/// The state of a task, and the place at which it runs.
#[derive(Debug, Clone, Copy)]
pub struct TaskLocation<'a> {
    pub state: TaskState,
    /// The last known state, if the task has probably failed with its machine or is unreachable.
    /// Always `None` unless the framework has the capability AGENT_CONDITIONS.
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
        let suspicion = self.conditions.get(&task.agent).suspicion;
        let is_silent = task.unreachable_since_unix_ns.is_some()
            || suspicion.is_some_and(|suspicion| suspicion.affects_dns);
        let is_doubted = is_silent
            && self.frameworks.get(framework)?.has_capability(Capability::AgentConditions);

        Some(TaskLocation {
            state: task.visible_state(),
            doubted_state: is_doubted.then_some(task.state),
            is_described: task.described,
            agent: &task.agent,
            agent_address: self.agents.get(&task.agent).and_then(|agent| agent.routable_address()),
            networks: container.map_or(&[], |container| &container.network_infos),
            resources: &task.resources,
            role: &task.role,
        })
    }

    /// Returns whether agents have yet to report their tasks after a failover.
    pub fn awaits_task_reports(&self) -> bool {
        !self.agents.recovered().is_empty() || !self.descriptions.is_empty()
    }
}
