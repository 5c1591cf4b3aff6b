//! Validates a request to resize a task, and computes the task's new size.

use mezzo_master_allocator::Conflict;
use mezzo_proto::v1;
use mezzo_types::{
    Resource, ResourceError, Resources, Scalar, TaskId, Value, is_pod, is_resizable,
};

use crate::agents::Agent;
use crate::effect::Refusal;
use crate::tasks::Task;
use crate::{size, validation};

/// Maximum number of entries in a request. Each of the two resources may be split over a few reservations.
const ENTRIES_MAX: usize = 32;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ResizeError {
    #[error("the request has {0} resources and limits: it must have between 1 and {ENTRIES_MAX}")]
    EntryCount(usize),
    #[error("'{0}' cannot be changed: only 'cpus' and 'mem' can")]
    OtherResource(String),
    #[error("'{0}' must be a number of at least 0.001")]
    NotPositive(String),
    #[error(transparent)]
    InvalidResource(#[from] ResourceError),
    #[error("the role or the reservation of {0} differs from the task's: give only the amount")]
    OtherRole(String),
    #[error("{0}")]
    Invalid(String),
    #[error("the task uses revocable resources; launch a new task instead")]
    Revocable,
    #[error("the task shares the container of a custom executor; launch a new task instead")]
    CustomExecutor,
    #[error("the task is not running")]
    NotRunning,
    #[error("another resize of the task is pending; try again when it has ended")]
    Pending,
    #[error("the task's agent is disconnected; try again after it has reconnected")]
    AgentDisconnected,
    #[error("the task's agent is too old to resize tasks; upgrade the agent")]
    AgentTooOld,
    #[error(
        "resizing needs registry format 4; upgrade all masters, and start them without --cluster-format-max"
    )]
    MastersTooOld,
    #[error("{0}")]
    Backlog(String),
    #[error("{0}; request less")]
    DoesNotFit(Conflict),
    /// The agent could not apply the new size.
    #[error("{0}")]
    Failed(String),
}

impl ResizeError {
    pub(crate) fn refusal(self, task: &TaskId) -> Refusal {
        let message = size::shortened(&format!("could not resize '{task}': {self}"));
        match self {
            Self::EntryCount(_)
            | Self::OtherResource(_)
            | Self::NotPositive(_)
            | Self::InvalidResource(_)
            | Self::OtherRole(_)
            | Self::Invalid(_)
            | Self::Revocable
            | Self::CustomExecutor => Refusal::BadRequest(message),
            Self::NotRunning
            | Self::Pending
            | Self::AgentDisconnected
            | Self::AgentTooOld
            | Self::MastersTooOld
            | Self::Backlog(_)
            | Self::DoesNotFit(_)
            | Self::Failed(_) => Refusal::Conflict(message),
        }
    }
}

/// Returns the task's complete new size, and the resources by which the task grows.
pub(crate) fn plan(
    task: &Task,
    agent: &Agent,
    request: v1::TaskSize,
) -> Result<(v1::TaskSize, Resources), ResizeError> {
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
    validation::limits::check(&limits, &resources).map_err(ResizeError::Invalid)?;
    Ok((
        v1::TaskSize { resources: resources.to_proto(), limits },
        resources.without(&task.resources),
    ))
}

fn parse(task: &Task, request: &v1::TaskSize) -> Result<Resources, ResizeError> {
    let entries = request.resources.len() + request.limits.len();
    if !(1..=ENTRIES_MAX).contains(&entries) {
        return Err(ResizeError::EntryCount(entries));
    }
    for v1::Resource { name, scalar, .. } in &request.resources {
        if !is_resizable(name) {
            return Err(ResizeError::OtherResource(name.clone()));
        }
        if scalar.and_then(|amount| Scalar::from_f64(amount.value).ok()) <= Some(Scalar::ZERO) {
            return Err(ResizeError::NotPositive(name.clone()));
        }
    }
    let wanted = Resources::from_proto(&request.resources)?;
    let is_foreign = |resource: &&Resource| {
        resource.revocable
            || resource.allocation_role.as_deref().is_some_and(|role| role != task.role)
            || !(resource.reservations.is_empty()
                || task.resources.iter().any(|held| {
                    held.name == resource.name && held.reservations == resource.reservations
                }))
    };
    let foreign = wanted.iter().find(is_foreign).map(Resource::to_string);
    foreign.map_or(Ok(wanted), |resource| Err(ResizeError::OtherRole(resource)))
}

fn check_task(task: &Task, agent: &Agent) -> Result<(), ResizeError> {
    let executor =
        task.executor.clone().and_then(|id| agent.executors().get(&(task.framework.clone(), id)));
    Err(if !task.resources.revocable().is_empty() {
        ResizeError::Revocable
    } else if executor.is_some_and(|executor| !is_pod(&executor.info)) {
        ResizeError::CustomExecutor
    } else if agent.link().is_none() {
        ResizeError::AgentDisconnected
    } else if !agent.resizes_tasks() {
        ResizeError::AgentTooOld
    } else if task.state != v1::TaskState::TaskRunning || !task.described || !task.holds_resources {
        ResizeError::NotRunning
    } else if task.is_resizing {
        ResizeError::Pending
    } else {
        return Ok(());
    })
}

/// Changes the sum of `current`, the parts of one resource, to `amount`. The unreserved part shrinks first. Growth goes
/// to the unreserved part too, unless all parts are reserved.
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
