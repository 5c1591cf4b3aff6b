//! Checks of the tasks and executors that agents report. A compromised agent can report any values.

use std::collections::BTreeSet;

use mezzo_proto::v1;
use mezzo_types::{
    AgentId, FrameworkId, RESOURCES_MAX, Resource, Resources, Scalar, Value, validate_role,
};

use crate::master::Master;
use crate::tasks::LaunchPosition;
use crate::{size, validation};

/// Returns the allocation role that the resources name, unless that role is invalid. The allocator's memory for a role
/// grows with the square of its depth. The framework's own `roles` always pass, because earlier releases allowed longer
/// names.
pub(crate) fn reported_role(
    resources: &[v1::Resource],
    roles: &BTreeSet<String>,
) -> Option<String> {
    let role = resources.iter().find_map(|r| r.allocation_info.as_ref()?.role.as_ref())?;
    (roles.contains(role) || validate_role(role).is_ok()).then(|| role.clone())
}

/// Parses the resources of a task or executor and allocates them to `role`. Omits the kinds of resources that are
/// missing from the agent's `total`, because adding up many different kinds takes quadratic time. A list that is
/// invalid or too large for a launch counts as empty.
pub(crate) fn reported_resources(
    list: &[v1::Resource],
    total: &Resources,
    role: &str,
) -> Resources {
    if list.len() > RESOURCES_MAX || !size::is_cheap_to_parse(list) {
        return Resources::new();
    }
    let exists = |resource: &Resource| match resource.value {
        // The agent may have restarted with less of a resource than its tasks use.
        Value::Scalar(_) => {
            let value = Value::Scalar(Scalar::from_thousandths(1));
            total.contains_resource(resource)
                || total.contains_resource(&Resource { value, ..resource.clone() })
        }
        // The agent may have restarted with other ports. `size::registration` limits the number of ranges.
        Value::Ranges(_) => total.iter().any(|own| own.is_alike(resource)),
        Value::Set(_) => total.contains_resource(resource),
    };
    Resources::from_proto(list).unwrap_or_default().unallocated().filter(exists).allocate(role)
}

impl Master {
    /// Returns the agent's resources that newly reported tasks and executors may use. Ranges are left out once the
    /// master stores too many ranges from earlier reports, because the limit per registration does not cover those.
    pub(crate) fn reportable_resources(&self, id: &AgentId) -> Resources {
        let Some(agent) = self.agents.get(id) else { return Resources::new() };
        let tasks = agent.tasks().iter().filter_map(|key| self.frameworks.task(&key.0, &key.1));
        let adopted = tasks.filter(|task| task.launch == LaunchPosition::default());
        let executors = agent.executors().values().map(|executor| &executor.resources);
        let stored = adopted.map(|task| &task.resources).chain(executors).flat_map(Resources::iter);
        let ranges = stored.map(|resource| match &resource.value {
            Value::Ranges(ranges) => ranges.iter().count(),
            Value::Scalar(_) | Value::Set(_) => 0,
        });
        if ranges.sum::<usize>() <= size::USED_RANGES_MAX {
            return agent.total().clone();
        }
        agent.total().filter(|resource| !matches!(resource.value, Value::Ranges(_)))
    }

    /// Returns the part of a reported task that the master may store, or `None` if the task is to be ignored. Without
    /// room in its principal's memory budget, a known task loses its details and an unknown task is ignored.
    pub(crate) fn storable_task(
        &self,
        framework_id: &FrameworkId,
        mut info: v1::TaskInfo,
    ) -> Option<v1::TaskInfo> {
        let is_invalid = |id: &str| validation::id::check("id", id).is_err();
        info.executor.take_if(|executor| is_invalid(&executor.executor_id.value));
        let framework = self.frameworks.get(framework_id)?;
        let has_room = self.frameworks.has_room_for_report(framework_id, size::of_task(&info));
        if !framework.tasks().contains(&info.task_id.value) {
            return (has_room && !is_invalid(&info.task_id.value)).then_some(info);
        }
        if has_room {
            return Some(info);
        }
        let executor = info.executor.as_ref().map(|executor| v1::ExecutorInfo {
            executor_id: executor.executor_id.clone(),
            ..v1::ExecutorInfo::default()
        });
        Some(v1::TaskInfo { task_id: info.task_id, executor, ..v1::TaskInfo::default() })
    }
}
