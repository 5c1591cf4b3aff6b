//! Validation of executors and of their tasks and task groups.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use mezzo_proto::v1;
use mezzo_proto::v1::executor_info::Type;
use mezzo_types::{FrameworkId, NetworkMode, Resources, is_pod};

use super::container::Nesting;
use super::task::{self, Context};
use crate::refusal::{Refusal, invalid};
use crate::tasks::Executor;

/// Minimum resources of a task group's executor (Mesos: `MIN_CPUS`, `MIN_MEM`).
const MIN_CPUS: f64 = 0.01;
const MIN_MEM_MB: f64 = 32.0;

/// Additional context for validating an executor.
pub(crate) struct ExecutorContext<'a> {
    pub(crate) framework: &'a FrameworkId,
    /// The executor with the same id that the framework already runs on the agent, if any: its
    /// `ExecutorInfo`, as `Executor::normalized` returns it, and its allocation role.
    pub(crate) existing: Option<(&'a v1::ExecutorInfo, &'a str)>,
}

/// Resources that tasks and their executor take from the offers. Each resource is marked with the
/// role to which the offers are allocated.
#[derive(Debug, PartialEq)]
pub(crate) struct RequiredResources {
    /// Resources of each task, in order.
    pub(crate) tasks: Vec<Resources>,
    /// Resources of the executor; `None` if it already exists.
    pub(crate) executor: Option<Resources>,
}

/// Checks a task that an executor is to run.
pub(crate) fn executor_task(
    info: &v1::TaskInfo,
    executor: &v1::ExecutorInfo,
    context: &Context<'_>,
    executor_context: &ExecutorContext<'_>,
) -> Result<RequiredResources, Refusal> {
    let executor_id = &executor.executor_id.value;
    if is_pod(executor) {
        return Err(invalid!(
            "executor '{executor_id}' has type DEFAULT, which runs only task groups: use LAUNCH_GROUP, or set type to \
             CUSTOM and provide the executor's command"
        ));
    }

    let wanted = executor_resources(executor, &[], context, executor_context)?;
    let mut remaining = context.remaining.clone();
    if let Some(wanted) = &wanted {
        remaining = subtract(&remaining, wanted, || format!("executor '{executor_id}' asks for"))?;
    }

    let tasks = vec![task::for_executor(info, &Context { remaining: &remaining, ..*context })?];
    task::check_share_cgroups(info)?;
    check_uniform_revocability(executor_id, &tasks, wanted.as_ref())?;
    Ok(RequiredResources { tasks, executor: wanted })
}

/// Validates a task group. One invalid task fails the whole group.
pub(crate) fn task_group(
    tasks: &[v1::TaskInfo],
    executor: &v1::ExecutorInfo,
    context: &Context<'_>,
    executor_context: &ExecutorContext<'_>,
    id_taken: impl Fn(&str) -> bool,
) -> Result<RequiredResources, Refusal> {
    if tasks.is_empty() {
        return Err(invalid!("task_group.tasks is empty: a group must have at least one task"));
    }
    let executor_id = &executor.executor_id.value;
    if executor.r#type.is_none() {
        return Err(invalid!(
            "executor '{executor_id}' has no 'type': with LAUNCH_GROUP it must be DEFAULT or CUSTOM"
        ));
    }

    let wanted = executor_resources(executor, tasks, context, executor_context)?;
    let requested = Resources::from_proto(&executor.resources).unwrap_or_default();
    for (name, amount, minimum) in [
        ("cpus", requested.cpus().to_f64(), MIN_CPUS),
        ("mem", requested.mem_mb().to_f64(), MIN_MEM_MB),
    ] {
        if amount < minimum {
            return Err(invalid!(
                "executor '{executor_id}' asks for {amount} {name}: a task group's executor must ask for at least \
                 {minimum}"
            ));
        }
    }
    if requested.scalar("disk").is_none() {
        return Err(invalid!(
            "executor '{executor_id}' asks for no disk: a task group's executor must ask for disk"
        ));
    }

    let mut remaining = context.remaining.clone();
    if let Some(wanted) = &wanted {
        remaining = subtract(&remaining, wanted, || format!("executor '{executor_id}' asks for"))?;
    }

    let normalized = |info: &v1::ExecutorInfo| {
        let resources = Resources::from_proto(&info.resources).unwrap_or_default().unallocated();
        Executor::normalized(info, executor_context.framework, &resources)
    };
    let group_executor = LazyCell::new(|| normalized(executor));

    let mut seen = BTreeSet::new();
    let mut task_resources = Vec::new();
    for info in tasks {
        let id = &info.task_id.value;
        if !seen.insert(id) {
            return Err(invalid!(
                "task_id '{id}' is used twice in the group: task ids must be unique"
            ));
        }
        if let Some(task_executor) = &info.executor
            && normalized(task_executor) != *group_executor
        {
            return Err(invalid!(
                "task '{id}' has a different 'executor' than its group: omit it, or use the group's executor"
            ));
        }

        let context = Context { remaining: &remaining, id_taken: id_taken(id), ..*context };
        let resources = if is_pod(executor) {
            task::in_pod(info, &context)?
        } else {
            task::for_executor(info, &context)?
        };
        remaining = subtract(&remaining, &resources, || format!("task '{id}' asks for"))?;
        task_resources.push(resources);
    }

    check_uniform_revocability(executor_id, &task_resources, wanted.as_ref())?;
    Ok(RequiredResources { tasks: task_resources, executor: wanted })
}

/// Rejects a mix of revocable and non-revocable resources, because an executor and its tasks share
/// a container.
fn check_uniform_revocability(
    id: &str,
    tasks: &[Resources],
    executor: Option<&Resources>,
) -> Result<(), Refusal> {
    let mut all = executor.cloned().unwrap_or_default();
    for task in tasks {
        all += task;
    }
    task::check_uniform_revocability(&format!("executor '{id}' with its tasks"), &all)
}

fn subtract(
    remaining: &Resources,
    wanted: &Resources,
    error_prefix: impl Fn() -> String,
) -> Result<Resources, Refusal> {
    remaining.checked_sub(wanted).ok_or_else(|| {
        invalid!(
            "{} {} but its offers have {} left",
            error_prefix(),
            wanted.unallocated(),
            remaining.unallocated()
        )
    })
}

/// Validates the command and the container of a custom executor, and returns its network.
fn check_process(
    executor: &v1::ExecutorInfo,
    context: &Context<'_>,
) -> Result<NetworkMode, Refusal> {
    let id = &executor.executor_id.value;
    let Some(command) = &executor.command else {
        return Err(invalid!(
            "executor '{id}' has no 'command': set it to the program that runs the executor"
        ));
    };

    let network = super::container::check(
        &format!("executor '{id}'"),
        command,
        executor.container.as_ref(),
        Nesting::Executor,
        context,
    )?;
    if let Some(environment) = &command.environment {
        super::environment::check(&format!("executor '{id}': command.environment"), environment)?;
    }
    Ok(network)
}

/// Validates the executor. Returns its resources, or `None` if it already exists.
fn executor_resources(
    executor: &v1::ExecutorInfo,
    group: &[v1::TaskInfo],
    context: &Context<'_>,
    executor_context: &ExecutorContext<'_>,
) -> Result<Option<Resources>, Refusal> {
    let id = &executor.executor_id.value;
    super::id::check("executor_id", id)?;
    let network = match executor.r#type() {
        Type::Default => super::pod::check(executor)?,
        Type::Unknown if executor.r#type.is_some() => {
            return Err(invalid!(
                "executor '{id}' has type UNKNOWN: set the type to CUSTOM or DEFAULT (with LAUNCH, the type \
                 may also be omitted)"
            ));
        }
        Type::Custom | Type::Unknown => check_process(executor, context)?,
    };

    if let Some(framework_id) = &executor.framework_id
        && framework_id.value != executor_context.framework.as_str()
    {
        return Err(invalid!(
            "executor '{id}' has framework_id '{}' but its framework is '{}': omit the field, or use the \
             framework's id",
            framework_id.value,
            executor_context.framework
        ));
    }
    if let Some(grace) = &executor.shutdown_grace_period
        && grace.nanoseconds < 0
    {
        return Err(invalid!(
            "executor '{id}' has shutdown_grace_period {} ns: it must not be negative",
            grace.nanoseconds
        ));
    }
    if let Some(container) = &executor.container {
        let linux = container.linux_info.as_ref();
        if linux.and_then(|linux| linux.share_cgroups) == Some(true) {
            return Err(invalid!(
                "executor '{id}' has container.linux_info.share_cgroups true: an executor always has its own \
                 cgroups; omit the field"
            ));
        }
    }

    let wanted = task::parse_allocated_resources(
        &format!("executor '{id}'"),
        &executor.resources,
        context.role,
    )?;
    if executor_context.existing.is_none() {
        // The ports of a custom executor's tasks do not count, because the mappings outlive the
        // tasks. The agent ends a pod together with the task whose port it maps.
        let tasks = if is_pod(executor) { group } else { &[] };
        let of_tasks = tasks.iter().filter_map(|task| Resources::from_proto(&task.resources).ok());
        let ports = of_tasks.chain([wanted.clone()]).sum::<Resources>().ports();
        network.check_host_ports(&ports).map_err(|error| invalid!("executor '{id}': {error}"))?;
    }
    if !wanted.shared().is_empty() {
        return Err(invalid!(
            "executor '{id}' asks for shared resources: only tasks may have them"
        ));
    }

    let normalized = |role: &str| {
        Executor::normalized(executor, executor_context.framework, &wanted.allocate(role))
    };
    match executor_context.existing {
        Some((existing, role)) if *existing != normalized(role) => Err(invalid!(
            "executor '{id}' already runs on this agent with a different ExecutorInfo: tasks of \
             one executor must all use the same ExecutorInfo; to start a second executor, use a \
             new executor_id"
        )),
        Some((_, role)) if role != context.role => Err(invalid!(
            "executor '{id}' runs on this agent with resources of role '{role}' but the offers are to role '{}': \
             all tasks of an executor must use the same role",
            context.role
        )),
        Some(_) => Ok(None),
        None => {
            task::check_range_count(&format!("executor '{id}'"), &wanted, context.remaining)?;
            Ok(Some(wanted))
        }
    }
}
