//! Checks of the tasks and executors that agents report. A compromised agent can report any values.

use std::collections::BTreeSet;

use mezzo_proto::v1;
use mezzo_types::{
    AgentId, FrameworkId, RESOURCES_MAX, Resource, Resources, Scalar, Value, validate_role,
};

use crate::master::Master;
use crate::tasks::LaunchPosition;
use crate::{size, validation};

/// Returns the allocation role in resources that an agent reports, or `None` if the role is missing
/// or invalid. Validation limits the role's length, because the allocator's memory for a role grows
/// with the square of its nesting depth. A role in `roles`, the framework's own roles, is not
/// validated, because it may date from a release that allowed longer names.
pub(crate) fn reported_role(
    resources: &[v1::Resource],
    roles: &BTreeSet<String>,
) -> Option<String> {
    let role = resources.iter().find_map(|r| r.allocation_info.as_ref()?.role.as_ref())?;
    (roles.contains(role) || validate_role(role).is_ok()).then(|| role.clone())
}

/// Parses the resources that an agent reports for a task or executor, and sets `role` as their
/// allocation role. Omits each kind of resource that the agent's `total` lacks: an agent could
/// invent many kinds, and summing them takes quadratic time. Returns no resources if the list is
/// invalid or exceeds the size limits of a launch.
pub(crate) fn reported_resources(
    list: &[v1::Resource],
    total: &Resources,
    role: &str,
) -> Resources {
    if list.len() > RESOURCES_MAX || !size::is_cheap_to_parse(list) {
        return Resources::new();
    }

    let exists = |resource: &Resource| match resource.value {
        // The total does not include the agent's pool.
        Value::Scalar(_)
            if resource.revocable && ["cpus", "mem"].contains(&resource.name.as_str()) =>
        {
            resource.is_alike(&Resource {
                revocable: true,
                ..Resource::new(&resource.name, resource.value.clone())
            })
        }
        // Keep the resource if the agent has any amount of it. The agent may have restarted with a
        // smaller amount than its tasks use.
        Value::Scalar(_) => {
            let value = Value::Scalar(Scalar::from_thousandths(1));
            total.contains_resource(resource)
                || total.contains_resource(&Resource { value, ..resource.clone() })
        }
        // Keep the task's ports even if the agent has restarted with other port ranges. They take
        // little memory, because `size::registration` limits the number of reported ranges.
        Value::Ranges(_) => total.iter().any(|agent_resource| agent_resource.is_alike(resource)),
        Value::Set(_) => total.contains_resource(resource),
    };

    Resources::from_proto(list).unwrap_or_default().unallocated().filter(exists).allocate(role)
}

impl Master {
    /// Returns the agent's resources that newly reported tasks and executors may use. Omits range
    /// resources, such as ports, once the master stores too many ranges from this agent's earlier
    /// reports. Otherwise an agent could bypass the limit on ranges per registration by registering
    /// repeatedly.
    pub(crate) fn reportable_resources(&self, id: &AgentId) -> Resources {
        let Some(agent) = self.agents.get(id) else { return Resources::new() };
        let tasks = agent.tasks().iter().filter_map(|key| self.frameworks.task(&key.0, &key.1));
        let adopted = tasks.filter(|task| task.launch == LaunchPosition::default());
        let executors = agent.executors().values().map(|executor| &executor.resources);
        let stored = adopted.map(|task| &task.resources).chain(executors);
        if stored.map(size::count_ranges).sum::<usize>() <= size::USED_RANGES_MAX {
            return agent.total().clone();
        }
        agent.total().filter(|resource| !matches!(resource.value, Value::Ranges(_)))
    }

    /// Returns the part of a task reported by an agent that the master may store, or `None` to
    /// ignore the task. If the task does not fit into its principal's memory budget, a known task
    /// is reduced to its task and executor ids, and an unknown task is ignored.
    pub(crate) fn storable_task(
        &self,
        framework_id: &FrameworkId,
        mut info: v1::TaskInfo,
    ) -> Option<v1::TaskInfo> {
        let is_invalid = |id: &str| validation::id::check("id", id).is_err();
        info.executor.take_if(|executor| is_invalid(&executor.executor_id.value));

        let framework = self.frameworks.get(framework_id)?;
        let fits_budget = self.frameworks.has_room_for_report(framework_id, size::of_task(&info));
        if !framework.tasks().contains(&info.task_id.value) {
            return (fits_budget && !is_invalid(&info.task_id.value)).then_some(info);
        }
        if fits_budget {
            return Some(info);
        }

        let executor = info.executor.as_ref().map(|executor| v1::ExecutorInfo {
            executor_id: executor.executor_id.clone(),
            ..v1::ExecutorInfo::default()
        });
        Some(v1::TaskInfo { task_id: info.task_id, executor, ..v1::TaskInfo::default() })
    }
}
