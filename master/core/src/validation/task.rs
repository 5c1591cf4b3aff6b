//! Validation of tasks.

use mezzo_proto::v1;
use mezzo_types::{AgentId, Resources, Scalar};

use super::container::Nesting;
use crate::refusal::{Refusal, invalid};
use crate::size::{RANGES_MAX, count_ranges};

/// Context for validating a task.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    /// The agent that the offers are for.
    pub(crate) agent: &'a AgentId,
    /// The role that the offers are allocated to.
    pub(crate) role: &'a str,
    /// Offered resources that earlier tasks of the same ACCEPT have not used.
    pub(crate) remaining: &'a Resources,
    /// The framework's user, which is the default for its tasks.
    pub(crate) framework_user: &'a str,
    pub(crate) root_submissions: bool,
    /// True if the framework already has a task with this id.
    pub(crate) id_taken: bool,
}

/// Validates a task that has a command. Returns its resources, with the offers' role as their
/// allocation role.
pub(crate) fn task_info(task: &v1::TaskInfo, context: &Context<'_>) -> Result<Resources, Refusal> {
    check_ids(task, context)?;
    check_share_cgroups(task)?;
    with_command(task, task_command(task)?, Nesting::TopLevel, context)
}

/// Validates a task of a pod. Such a task always has its own cgroups, so `share_cgroups` is
/// ignored.
pub(super) fn in_pod(task: &v1::TaskInfo, context: &Context<'_>) -> Result<Resources, Refusal> {
    check_ids(task, context)?;
    let Some(command) = &task.command else {
        let id = &task.task_id.value;
        return Err(invalid!(
            "task '{id}' has no 'command': each task of a pod must have a command"
        ));
    };
    with_command(task, command, Nesting::InPod, context)
}

fn with_command(
    task: &v1::TaskInfo,
    command: &v1::CommandInfo,
    nesting: Nesting,
    context: &Context<'_>,
) -> Result<Resources, Refusal> {
    let id = &task.task_id.value;
    let network = super::container::check(
        &format!("task '{id}'"),
        command,
        task.container.as_ref(),
        nesting,
        context,
    )?;
    if let Some(environment) = task.command.as_ref().and_then(|c| c.environment.as_ref()) {
        super::environment::check(&format!("task '{id}': command.environment"), environment)?;
    }
    check_durations(task)?;
    super::check::of_task(task).map_err(|error| invalid!("task '{id}' is invalid: {error}"))?;

    let wanted = task_resources(task, context)?;
    network.check_host_ports(&wanted.ports()).map_err(|error| invalid!("task '{id}': {error}"))?;
    super::limits::check(&task.limits, &wanted)
        .map_err(|error| invalid!("task '{id}' is invalid: {error}"))?;
    Ok(wanted)
}

/// Validates a task for a custom executor. The executor interprets the task, so the command is not
/// checked.
pub(super) fn for_executor(
    task: &v1::TaskInfo,
    context: &Context<'_>,
) -> Result<Resources, Refusal> {
    check_ids(task, context)?;
    if task.command.is_some() && task.executor.is_some() {
        return Err(command_and_executor_error(&task.task_id.value));
    }
    if !task.limits.is_empty() {
        let id = &task.task_id.value;
        return Err(unsupported_error(
            id,
            "limits",
            "request the maximum that the task needs in 'resources'",
        ));
    }

    check_durations(task)?;
    super::check::of_task(task)
        .map_err(|error| invalid!("task '{}' is invalid: {error}", task.task_id.value))?;
    task_resources(task, context)
}

/// Checks the task id and the agent id.
fn check_ids(task: &v1::TaskInfo, context: &Context<'_>) -> Result<(), Refusal> {
    let id = &task.task_id.value;
    super::id::check("task_id", id)?;
    if context.id_taken {
        return Err(invalid!(
            "task_id '{id}' is in use: the framework already has a task with this id; the id is \
             free again once that task has ended and its terminal status is acknowledged"
        ));
    }
    if task.agent_id.value != context.agent.as_ref() {
        return Err(invalid!(
            "task '{id}' has agent_id '{}' but its offers are for agent '{}'",
            task.agent_id.value,
            context.agent
        ));
    }
    Ok(())
}

fn command_and_executor_error(id: &str) -> Refusal {
    invalid!("task '{id}' has both 'command' and 'executor': exactly one must be set")
}

/// Returns the task's command. Fails if the task has no command, or also has an executor.
fn task_command(task: &v1::TaskInfo) -> Result<&v1::CommandInfo, Refusal> {
    let id = &task.task_id.value;
    match (&task.command, &task.executor) {
        (Some(command), None) => Ok(command),
        (Some(_), Some(_)) => Err(command_and_executor_error(id)),
        (None, _) => Err(invalid!(
            "task '{id}' has neither 'command' nor 'executor': exactly one must be set"
        )),
    }
}

fn unsupported_error(id: &str, field: &str, advice: &str) -> Refusal {
    invalid!("task '{id}' sets '{field}', which this version of Mezzo does not support: {advice}")
}

fn check_durations(task: &v1::TaskInfo) -> Result<(), Refusal> {
    let id = &task.task_id.value;
    let grace = task.kill_policy.as_ref().and_then(|p| p.grace_period.as_ref());
    if let Some(grace) = grace
        && grace.nanoseconds < 0
    {
        return Err(invalid!(
            "task '{id}' has kill_policy.grace_period {} ns: it must not be negative",
            grace.nanoseconds
        ));
    }

    if let Some(time) = &task.max_completion_time
        && time.nanoseconds < 0
    {
        return Err(invalid!(
            "task '{id}' has max_completion_time {} ns: it must not be negative",
            time.nanoseconds
        ));
    }
    Ok(())
}

/// Parses resources and sets the offers' role as their allocation role.
pub(super) fn parse_allocated_resources(
    subject: &str,
    resources: &[v1::Resource],
    role: &str,
) -> Result<Resources, Refusal> {
    for resource in resources {
        let allocation_role = resource.allocation_info.as_ref().and_then(|a| a.role.as_deref());
        if let Some(allocation_role) = allocation_role
            && allocation_role != role
        {
            return Err(invalid!(
                "{subject} has resource '{}' with allocation_info.role '{allocation_role}' but its offers \
                 are allocated to role '{role}'",
                resource.name
            ));
        }
    }

    for resource in resources {
        check_volume(subject, resource)?;
    }

    let wanted = Resources::from_proto(resources)
        .map_err(|error| invalid!("{subject} has invalid resources: {error}"))?;
    Ok(wanted.unallocated().allocate(role))
}

fn task_resources(task: &v1::TaskInfo, context: &Context<'_>) -> Result<Resources, Refusal> {
    let id = &task.task_id.value;
    if task.resources.is_empty() {
        return Err(invalid!("task '{id}' asks for no resources: it must ask for at least one"));
    }

    let wanted = parse_allocated_resources(&format!("task '{id}'"), &task.resources, context.role)?;
    if wanted.is_empty() {
        return Err(invalid!("task '{id}' asks for no resources: all its amounts are zero"));
    }
    if wanted.gpus().thousandths() % Scalar::ONE.thousandths() != 0 {
        return Err(invalid!(
            "task '{id}' asks for {} gpus: the amount must be a whole number",
            wanted.gpus()
        ));
    }
    check_uniform_revocability(&format!("task '{id}'"), &wanted)?;

    if !context.remaining.contains(&wanted) {
        return Err(invalid!(
            "task '{id}' asks for {} but its offers have {} left",
            wanted.unallocated(),
            context.remaining.unallocated()
        ));
    }
    check_range_count(&format!("task '{id}'"), &wanted, context.remaining)?;
    Ok(wanted)
}

/// Checks that a task or executor does not split the offer's free ports into too many ranges. Each
/// later task would have to process all these ranges.
pub(super) fn check_range_count(
    subject: &str,
    wanted: &Resources,
    remaining: &Resources,
) -> Result<(), Refusal> {
    let requested = count_ranges(wanted);
    let before = count_ranges(remaining);
    if requested == 0 || before + requested <= RANGES_MAX {
        return Ok(());
    }

    let after = count_ranges(&remaining.without(wanted));
    if after <= before.max(RANGES_MAX) {
        return Ok(());
    }
    Err(invalid!(
        "{subject} would split the agent's free ports into {after} ranges: at most {RANGES_MAX} are \
         allowed; ask for consecutive ports"
    ))
}

/// Checks that each resource name is either entirely revocable or entirely non-revocable.
pub(super) fn check_uniform_revocability(subject: &str, wanted: &Resources) -> Result<(), Refusal> {
    // The list is sorted by name, so it is enough to compare neighbours.
    for (current, next) in wanted.iter().zip(wanted.iter().skip(1)) {
        if current.revocable != next.revocable && current.name == next.name {
            return Err(invalid!(
                "{subject} asks for both revocable and non-revocable '{}': they cannot be mixed",
                current.name
            ));
        }
    }
    Ok(())
}

/// Rejects `share_cgroups = false`, which only tasks in a task group may set.
pub(super) fn check_share_cgroups(task: &v1::TaskInfo) -> Result<(), Refusal> {
    let linux = task.container.as_ref().and_then(|container| container.linux_info.as_ref());
    if linux.and_then(|linux| linux.share_cgroups) == Some(false) {
        return Err(invalid!(
            "task '{}' has container.linux_info.share_cgroups false: this is allowed only for tasks in a task group",
            task.task_id.value
        ));
    }
    Ok(())
}

/// Checks that a persistent volume has a valid path in the sandbox.
fn check_volume(subject: &str, resource: &v1::Resource) -> Result<(), Refusal> {
    let Some(disk) = &resource.disk else { return Ok(()) };
    let persistence = disk.persistence.as_ref().map(|persistence| persistence.id.as_str());
    match (persistence, &disk.volume) {
        (None, None) => Ok(()),
        (None, Some(_)) => Err(invalid!(
            "{subject} has a disk with 'disk.volume' but without 'disk.persistence': only persistent volumes can be \
             mounted"
        )),
        (Some(volume), None) => Err(invalid!(
            "{subject} uses the persistent volume '{volume}' without 'disk.volume': set it to specify the volume's \
             path in the sandbox"
        )),
        (Some(volume), Some(mount)) if mount.host_path.is_some() => Err(invalid!(
            "{subject} uses the persistent volume '{volume}' with 'disk.volume.host_path': omit it, because the agent \
             chooses the host path"
        )),
        (Some(volume), Some(mount)) if mount.source.is_some() || mount.image.is_some() => {
            Err(invalid!(
                "{subject} uses the persistent volume '{volume}' with 'disk.volume.source' or 'disk.volume.image': omit both"
            ))
        }
        (Some(volume), Some(mount)) => mezzo_types::validate_container_path(&mount.container_path)
            .map_err(|rule| {
                invalid!(
                    "{subject} uses the persistent volume '{volume}' with 'disk.volume.container_path' \
                     '{}', which {rule}",
                    mount.container_path
                )
            }),
    }
}

#[cfg(test)]
mod tests {
    use mezzo_types::{Resource, Value};

    use super::*;

    /// Regression test: the check took quadratic time, which is minutes for this list.
    #[test]
    fn finds_mixed_revocability_among_many_names() {
        let resource_named = |name: &str| Resource::new(name, Value::Scalar(Scalar::ONE));
        let mut wanted: Resources =
            (0..100_000).map(|index| resource_named(&format!("r{index:06}"))).collect();
        wanted.insert(Resource { revocable: true, ..resource_named("z") });
        assert_eq!(check_uniform_revocability("task", &wanted), Ok(()));
        wanted.insert(resource_named("z"));
        assert!(
            check_uniform_revocability("task", &wanted)
                .is_err_and(|error| error.message.contains("'z'"))
        );
    }
}
