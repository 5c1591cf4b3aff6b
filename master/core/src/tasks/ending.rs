//! Removed frameworks whose tasks and executors have not ended yet.
//!
//! Agents give the tasks of a removed framework a grace period. The tasks' resources stay
//! allocated, and are not offered, until the agent reports that all these tasks have ended or
//! reregisters without them. Until then the operator API lists the tasks as orphan tasks, which is
//! Mesos' term for tasks without a framework.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::internal::v1::{AgentTask, Register};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{AgentId, FrameworkId, Now, Resources, TaskId, top_level_role, user_of};
use prost::Message;

use crate::effect::ViewChange;
use crate::master::Master;
use crate::tasks::{Task, from_master, reported_resources, reported_role};
use crate::validation;

/// Maximum number of (removed framework, top-level role) pairs for which the master tracks the
/// resources still in use on a registering agent. Further pairs are ignored. The limit is needed
/// because these records are not charged to any principal's memory budget. The master may offer
/// resources that the tasks of ignored pairs still use.
const HOLDERS_MAX: usize = 100;

impl Master {
    /// Keeps the resources of a removed framework's task or executor allocated until the agent
    /// reports that the framework's tasks have ended. Releases the resources immediately if the
    /// agent has not registered with this leader.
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

    /// Keeps a task of a removed framework visible, and its resources allocated, until the agent
    /// reports that the framework's tasks have ended.
    pub(crate) fn orphan_task(&mut self, now: Now, task: &Task) {
        let Task { framework, id, agent, resources, .. } = task;
        self.release_when_ended(now, framework, agent, resources);
        if self.agents.get(agent).is_some_and(|agent| agent.reports_ended_frameworks()) {
            self.output
                .view(ViewChange::OrphanTask(orphan_view(now, framework, id, agent, resources)));
        }
    }

    /// Handles an agent's report that all tasks and executors of a removed framework have ended.
    pub(crate) fn framework_ended(&mut self, now: Now, id: &AgentId, framework: &FrameworkId) {
        let Some(agent) = self.agents.get_mut(id) else { return };
        let Some(resources) = agent.take_ending(framework) else { return };
        self.agents.work_ended(id);
        self.allocator.recover(now, framework, id, &resources, None);
        let framework = framework.clone();
        let agent = id.clone();
        self.output.view(ViewChange::OrphanTasksRemoved { framework, agent });
    }

    /// Stops waiting for the removed frameworks on an agent that is lost or registers again. The
    /// caller must remove or replace the agent in the allocator.
    pub(crate) fn forget_ending(&mut self, id: &AgentId) {
        let Some(agent) = self.agents.get_mut(id) else { return };
        for framework in agent.replace_ending(BTreeMap::new()).into_keys() {
            self.output.view(ViewChange::OrphanTasksRemoved { framework, agent: id.clone() });
        }
    }

    /// Records the tasks and executors of removed frameworks that still hold resources on a
    /// registering agent. This includes tasks that the agent is not shutting down yet, because it
    /// has not heard of the framework's removal.
    pub(crate) fn settle_ending(&mut self, now: Now, id: &AgentId, register: &Register) {
        if !register.reports_ended_frameworks {
            return;
        }

        let was_removed = |framework: &str| self.frameworks.completed().contains(framework);
        let tasks = register.tasks.iter().chain(&register.ending_tasks);
        let tasks = tasks.filter(|task| was_removed(&task.framework_id));
        let tasks = tasks.filter_map(|task| {
            let mut info = live_task_info(task)?;
            Some((&task.framework_id, std::mem::take(&mut info.resources), Some(info)))
        });

        let executors = register.executors.iter();
        let executors = executors.filter(|executor| was_removed(&executor.framework_id));
        let executors = executors.filter_map(|executor| {
            Some((&executor.framework_id, executor.executor_info.as_ref()?.resources.clone(), None))
        });

        let Some(agent) = self.agents.get(id) else { return };
        let mut ending: BTreeMap<FrameworkId, Resources> = BTreeMap::new();
        let mut holders = BTreeSet::new();
        for (framework, resources, info) in tasks.chain(executors) {
            let holder = (framework, quota_role(&resources));
            if holders.len() == HOLDERS_MAX && !holders.contains(&holder) {
                continue;
            }

            let framework = FrameworkId::from(framework.as_str());
            let resources = reported_resources(&resources, agent.total(), &holder.1);
            if let Some(info) = info.filter(has_valid_id) {
                let task = TaskId::from(info.task_id.value.as_str());
                self.output.view(ViewChange::OrphanTask(v1::Task {
                    user: user_of(&info).map(str::to_owned),
                    name: info.name,
                    ..orphan_view(now, &framework, &task, id, &resources)
                }));
            }
            *ending.entry(framework).or_default() += resources;
            holders.insert(holder);
        }

        if let Some(agent) = self.agents.get_mut(id) {
            agent.replace_ending(ending);
        }
    }
}

/// Returns a task of a removed framework in the form of `GET_TASKS`, without its name and user.
fn orphan_view(
    now: Now,
    framework: &FrameworkId,
    task: &TaskId,
    agent: &AgentId,
    resources: &Resources,
) -> v1::Task {
    let state = TaskState::TaskKilling;
    let reason = Some(Reason::FrameworkRemoved);
    let message = format!("Framework '{framework}' was removed");
    v1::Task {
        task_id: task.into(),
        framework_id: framework.into(),
        agent_id: agent.into(),
        state: state as i32,
        resources: resources.to_proto(),
        statuses: vec![from_master(now, task, Some(agent), state, reason, message)],
        ..v1::Task::default()
    }
}

/// Returns the description of a task, or `None` if the task has ended.
fn live_task_info(task: &AgentTask) -> Option<v1::TaskInfo> {
    let has_ended = task.latest.as_ref().is_some_and(|s| mezzo_types::is_terminal(s.state()));
    if has_ended {
        return None;
    }
    v1::TaskInfo::decode(task.task_info.as_ref()).ok()
}

fn has_valid_id(info: &v1::TaskInfo) -> bool {
    validation::id::check("id", &info.task_id.value).is_ok()
}

/// Returns the top level of the resources' allocation role, which bounds the number of holders.
/// Returns `*` if no resource has a role, as with frameworks that have a single role.
fn quota_role(resources: &[v1::Resource]) -> String {
    let role = reported_role(resources, &BTreeSet::new());
    role.as_deref().map_or("*", top_level_role).to_owned()
}
