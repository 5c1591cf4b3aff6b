//! Validates a request to resize a task, and computes the task's new size.

use mezzo_proto::v1;
use mezzo_types::{Resource, Resources, Scalar, TaskId, Value, is_pod, is_resizable};

use crate::agents::Agent;
use crate::refusal::{Refusal, conflict, invalid};
use crate::tasks::Task;
use crate::validation;

/// Maximum number of resources and limits in one RESIZE. Each of the two resources may be split
/// over a few reservations.
const ENTRIES_MAX: usize = 32;

/// Completes the refusal of a resize for the reply.
pub(crate) fn could_not_resize(task: &TaskId, refusal: Refusal) -> Refusal {
    refusal.context(format_args!("could not resize '{task}'")).shortened()
}

pub(crate) fn not_running() -> Refusal {
    conflict!("the task is not running")
}

pub(crate) fn disconnected() -> Refusal {
    conflict!("the task's agent is disconnected; try again after it has reconnected")
}

/// Returns the task's complete new size, and the resources by which the task grows.
pub(crate) fn plan(
    task: &Task,
    agent: &Agent,
    request: v1::TaskSize,
) -> Result<(v1::TaskSize, Resources), Refusal> {
    let wanted = parse(task, &request)?;
    check_task(task, agent)?;

    let mut resources = task.resources.filter(|resource| is_resizable(resource.name.as_str()));
    for (name, amount) in wanted.quantities().iter() {
        let current = resources.filter(|resource| resource.name == *name);
        resources = resources.without(&current)
            + scaled(&current, name.as_str(), amount).allocate(task.role.as_str());
    }

    let mut limits = task.limits.clone();
    limits.extend(request.limits);
    validation::limits::check(&limits, &resources)?;

    Ok((
        v1::TaskSize { resources: resources.to_proto(), limits },
        resources.without(&task.resources),
    ))
}

fn parse(task: &Task, request: &v1::TaskSize) -> Result<Resources, Refusal> {
    let entries = request.resources.len() + request.limits.len();
    if !(1..=ENTRIES_MAX).contains(&entries) {
        return Err(invalid!(
            "the request has {entries} resources and limits: it must have between 1 and \
             {ENTRIES_MAX}"
        ));
    }

    for v1::Resource { name, scalar, .. } in &request.resources {
        if !is_resizable(name) {
            return Err(invalid!("'{name}' cannot be changed: only 'cpus' and 'mem' can"));
        }
        if scalar.and_then(|amount| Scalar::from_f64(amount.value).ok()) <= Some(Scalar::ZERO) {
            return Err(invalid!("'{name}' must be a number of at least 0.001"));
        }
    }

    let wanted = Resources::from_proto(&request.resources).map_err(Refusal::invalid)?;
    let is_foreign = |resource: &&Resource| {
        resource.revocable
            || resource.allocation_role.as_deref().is_some_and(|role| role != task.role)
            || !(resource.reservations.is_empty()
                || task.resources.iter().any(|held| {
                    held.name == resource.name && held.reservations == resource.reservations
                }))
    };
    if let Some(foreign) = wanted.iter().find(is_foreign) {
        return Err(invalid!(
            "the role or the reservation of {foreign} differs from the task's: give only the amount"
        ));
    }
    Ok(wanted)
}

fn check_task(task: &Task, agent: &Agent) -> Result<(), Refusal> {
    let executor =
        task.executor.clone().and_then(|id| agent.executors().get(&(task.framework.clone(), id)));
    Err(if !task.resources.revocable().is_empty() {
        invalid!("the task uses revocable resources; launch a new task instead")
    } else if executor.is_some_and(|executor| !is_pod(&executor.info)) {
        invalid!("the task shares the container of a custom executor; launch a new task instead")
    } else if agent.link().is_none() {
        disconnected()
    } else if task.state != v1::TaskState::TaskRunning || !task.described || !task.holds_resources {
        not_running()
    } else if task.is_resizing {
        conflict!("another resize of the task is pending; try again when it has ended")
    } else {
        return Ok(());
    })
}

/// Changes the sum of `current`, the parts of one resource, to `amount`. The unreserved part
/// shrinks first. Growth goes to the unreserved part too, unless all parts are reserved.
fn scaled(current: &Resources, name: &str, amount: Scalar) -> Resources {
    let mut parts = Vec::from_iter(current.iter().cloned());
    parts.sort_by_key(|part| part.reservations.is_empty());
    let last = parts.pop().unwrap_or_else(|| Resource::new(name, Value::Scalar(amount)));
    let mut left = amount;
    for part in &mut parts {
        if let Value::Scalar(kept) = &mut part.value {
            *kept = left.min(*kept);
            left = left.saturating_sub(*kept);
        }
    }
    parts.into_iter().chain([Resource { value: Value::Scalar(left), ..last }]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_the_unreserved_part_first() {
        for (current, amount, expected) in [
            ("cpus:1;cpus(web):2", 5, "cpus:3;cpus(web):2"),
            ("cpus:1;cpus(web):2", 1, "cpus(web):1"),
            ("cpus(web):2", 3, "cpus(web):3"),
            ("cpus:0", 1, "cpus:1"),
        ] {
            let resources = scaled(&current.parse().unwrap(), "cpus", Scalar::from_units(amount));
            assert_eq!(resources, expected.parse().unwrap(), "{current} to {amount}");
        }
    }
}
