//! Removed frameworks whose tasks and executors have not ended yet.
//!
//! Agents give the tasks of a removed framework a grace period. The tasks' resources stay allocated, and are not
//! offered, until the agent reports that all these tasks have ended or reregisters without them.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::internal::v1::{AgentTask, Register};
use mezzo_proto::v1;
use mezzo_types::{AgentId, FrameworkId, Now, Resources, top_level_role};
use prost::Message;

use crate::master::Master;
use crate::tasks::{reported_resources, reported_role};

/// Maximum number of (removed framework, top-level role) pairs for which the master tracks the resources still in use
/// on a registering agent. Further pairs are ignored. The limit is needed because these records are not charged to any
/// principal's memory budget.
const HOLDERS_MAX: usize = 100;

impl Master {
    /// Keeps the resources of a removed framework's task or executor allocated until the agent reports that the
    /// framework's tasks have ended. Agents of earlier releases send no such report, so their resources are released
    /// immediately.
    pub(crate) fn release_when_ended(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        id: &AgentId,
        resources: &Resources,
    ) {
        match self.agents.get_mut(id).filter(|agent| agent.reports_ended_frameworks()) {
            Some(agent) => agent.add_ending(framework, resources),
            None => self.allocator.recover(now, framework, id, resources, None),
        }
    }

    /// Handles an agent's report that all tasks and executors of a removed framework have ended.
    pub(crate) fn framework_ended(&mut self, now: Now, id: &AgentId, framework: &FrameworkId) {
        let Some(agent) = self.agents.get_mut(id) else { return };
        let Some(resources) = agent.take_ending(framework) else { return };
        self.agents.work_ended(id);
        self.allocator.recover(now, framework, id, &resources, None);
    }

    /// Records the resources that tasks and executors of removed frameworks still hold on a registering agent. This
    /// includes tasks that the agent is not shutting down yet, because it has not heard of the framework's removal.
    pub(crate) fn settle_ending(&mut self, id: &AgentId, register: &Register) {
        if !register.reports_ended_frameworks {
            return;
        }
        let was_removed = |framework: &str| self.frameworks.completed().contains(framework);
        let tasks = register.tasks.iter().chain(&register.ending_tasks);
        let tasks = tasks.filter(|task| was_removed(&task.framework_id));
        let tasks = tasks.filter_map(|task| Some((&task.framework_id, resources_of(task)?)));
        let executors = register.executors.iter();
        let executors = executors.filter(|executor| was_removed(&executor.framework_id));
        let executors = executors.filter_map(|executor| {
            Some((&executor.framework_id, executor.executor_info.as_ref()?.resources.clone()))
        });
        let Some(agent) = self.agents.get(id) else { return };
        let mut ending: BTreeMap<FrameworkId, Resources> = BTreeMap::new();
        let mut holders = BTreeSet::new();
        for (framework, resources) in tasks.chain(executors) {
            let holder = (framework, quota_role(&resources));
            if holders.len() == HOLDERS_MAX && !holders.contains(&holder) {
                continue;
            }
            *ending.entry(framework.as_str().into()).or_default() +=
                reported_resources(&resources, agent.total(), &holder.1);
            holders.insert(holder);
        }
        if let Some(agent) = self.agents.get_mut(id) {
            agent.replace_ending(ending);
        }
    }
}

/// Returns the resources of a task, or `None` if the task has ended.
fn resources_of(task: &AgentTask) -> Option<Vec<v1::Resource>> {
    let has_ended = task.latest.as_ref().is_some_and(|s| mezzo_types::is_terminal(s.state()));
    let info = v1::TaskInfo::decode(task.task_info.as_ref()).ok().filter(|_| !has_ended)?;
    Some(info.resources)
}

/// Returns the top level of the resources' allocation role, which is the level that quotas apply to. Returns `*` if no
/// resource has a role, as with frameworks that have a single role.
fn quota_role(resources: &[v1::Resource]) -> String {
    let role = reported_role(resources, &BTreeSet::new());
    role.as_deref().map_or("*", top_level_role).to_owned()
}
