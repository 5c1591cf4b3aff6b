//! Limits on the entries of a scheduler call, and on the work of parsing its resources.

use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::Call;

use crate::refusal::{Refusal, too_large};

/// Maximum size of the data in a MESSAGE call. The master drops such messages once its send queue
/// to the agent is half full. A message queued just before that point must fit into the other half,
/// because the master closes the agent's connection if the queue overflows.
const EXECUTOR_MESSAGE_BYTES_MAX: usize = 16 << 20;

/// Maximum number of tasks or operations to reconcile in one call. The master handles no other
/// calls until it has answered all entries.
///
/// If a call lists a known task or operation twice, the master answers once.
const RECONCILED_MAX: usize = 100_000;

/// Maximum number of updates that one ACKNOWLEDGE confirms. A larger batch would save no more time,
/// and would hold up other calls.
pub(crate) const ACKNOWLEDGEMENTS_MAX: u32 = 256;

/// Maximum number of operations, and of launched tasks, in one ACCEPT. Each becomes a message to
/// the agent. The tasks of LAUNCH and of `LAUNCH_GROUP` count separately.
const OPERATIONS_MAX: usize = 10_000;

/// Maximum length of a list of roles to revive or suppress. It is higher than the limit on a
/// framework's roles, because a list may repeat a role.
pub(crate) const LISTED_ROLES_MAX: usize = 10_000;

/// Limits the time for parsing the range and set resources of one call, such as ports. Each
/// resource is merged into a list, which requires a scan of all ranges and set items that are
/// already in the list. This constant is the maximum number of ranges and items scanned in total.
///
/// A list costs the number of its range and set resources, multiplied by the total number of ranges
/// and items in them. For example, a task with one `ports` resource of three ranges costs 1 × 3.
const VALUES_MAX: usize = 1_000_000;

/// Checks the number of entries in a scheduler call, and the size of a message for an executor.
pub(crate) fn call(call: &Call) -> Result<(), Refusal> {
    let accept_operations = call.accept.iter().flat_map(|accept| &accept.operations);
    let launches = accept_operations.clone().filter_map(|operation| operation.launch.as_ref());
    let launch_tasks = launches.map(|launch| launch.task_infos.len()).sum();
    let groups = accept_operations.clone().filter_map(|operation| operation.launch_group.as_ref());
    let group_tasks = groups.map(|group| group.task_group.tasks.len()).sum();
    let tasks = call.reconcile.as_ref().map_or(0, |call| call.tasks.len());
    let operations = call.reconcile_operations.as_ref().map_or(0, |call| call.operations.len());
    let revived = call.revive.as_ref().map_or(0, |call| call.roles.len());
    let suppressed = call.suppress.as_ref().map_or(0, |call| call.roles.len());
    let more_acknowledgements = call.more_acknowledgements.len();

    for (field, count, limit) in [
        ("revive.roles", revived, LISTED_ROLES_MAX),
        ("suppress.roles", suppressed, LISTED_ROLES_MAX),
        ("accept.operations", accept_operations.clone().count(), OPERATIONS_MAX),
        ("accept.operations.launch.task_infos", launch_tasks, OPERATIONS_MAX),
        ("accept.operations.launch_group.task_group.tasks", group_tasks, OPERATIONS_MAX),
        ("reconcile.tasks", tasks, RECONCILED_MAX),
        ("reconcile_operations.operations", operations, RECONCILED_MAX),
        ("more_acknowledgements", more_acknowledgements, ACKNOWLEDGEMENTS_MAX as usize - 1),
    ] {
        if count > limit {
            return Err(too_large!(
                "{field} has {count} entries: it may have at most {limit}; use several calls"
            ));
        }
    }

    let data = call.message.as_ref().map_or(0, |message| message.data.len());
    if data > EXECUTOR_MESSAGE_BYTES_MAX {
        return Err(too_large!(
            "message.data has {data} bytes: it may have at most {EXECUTOR_MESSAGE_BYTES_MAX}"
        ));
    }

    let committed =
        call.commit.iter().flat_map(|commit| &commit.agents).flat_map(|agent| &agent.operations);
    check_parsing_cost(accept_operations.chain(committed))
}

/// Returns the tasks in an operation's `launch` and `launch_group` fields, regardless of its type.
pub(crate) fn tasks_of(operation: &v1::offer::Operation) -> impl Iterator<Item = &v1::TaskInfo> {
    let launched = operation.launch.iter().flat_map(|launch| &launch.task_infos);
    launched.chain(operation.launch_group.iter().flat_map(|group| &group.task_group.tasks))
}

/// Returns the resource lists of an operation, regardless of its type. Tasks and executors are not
/// included.
pub(crate) fn resource_lists(
    operation: &v1::offer::Operation,
) -> impl Iterator<Item = &[v1::Resource]> {
    use std::slice::from_ref;
    let lists = [
        operation.reserve.as_ref().map(|reserve| &reserve.source[..]),
        operation.reserve.as_ref().map(|reserve| &reserve.resources[..]),
        operation.unreserve.as_ref().map(|unreserve| &unreserve.resources[..]),
        operation.create.as_ref().map(|create| &create.volumes[..]),
        operation.destroy.as_ref().map(|destroy| &destroy.volumes[..]),
        operation.grow_volume.as_ref().map(|grow| from_ref(&grow.volume)),
        operation.grow_volume.as_ref().map(|grow| from_ref(&grow.addition)),
        operation.shrink_volume.as_ref().map(|shrink| from_ref(&shrink.volume)),
    ];
    lists.into_iter().flatten()
}

/// Returns the number of ranges and set items of a resource.
pub(super) fn value_count(resource: &v1::Resource) -> usize {
    resource.ranges.as_ref().map_or(0, |ranges| ranges.range.len())
        + resource.set.as_ref().map_or(0, |set| set.item.len())
}

/// Returns the number of ranges and set items that parsing the list scans.
fn parsing_steps(list: &[v1::Resource]) -> usize {
    let counts = list.iter().map(value_count).filter(|count| *count > 0);
    counts.clone().count() * counts.sum::<usize>()
}

/// Returns whether parsing the list stays within [`VALUES_MAX`].
pub(crate) fn is_cheap_to_parse(list: &[v1::Resource]) -> bool {
    parsing_steps(list) <= VALUES_MAX
}

/// Limits the number of ranges and set items before they are parsed. Parsing takes quadratic time,
/// because merging a resource scans all earlier values of its list.
pub(crate) fn check_parsing_cost<'a>(
    operations: impl IntoIterator<Item = &'a v1::offer::Operation>,
) -> Result<(), Refusal> {
    let mut steps = 0;
    for operation in operations {
        let executors = tasks_of(operation).filter_map(|task| task.executor.as_ref());
        let executors = executors.chain(operation.launch_group.iter().map(|group| &group.executor));
        let lists = resource_lists(operation)
            .chain(tasks_of(operation).map(|task| &task.resources[..]))
            .chain(executors.map(|executor| &executor.resources[..]));
        steps += lists.map(parsing_steps).sum::<usize>();
    }

    if steps <= VALUES_MAX {
        return Ok(());
    }
    Err(too_large!(
        "the resources of this call have too many ranges and set items: parsing them would take \
         {steps} steps, but the limit is {VALUES_MAX}; list all ranges or items of a resource in \
         one entry, or use several calls"
    ))
}
