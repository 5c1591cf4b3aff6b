//! Size limits that keep requests from overflowing the replicated log or the master's memory.
//!
//! A request may have 64 MiB, but an entry of the replicated log only 16 MiB. Data that will be persisted is therefore
//! measured before any state changes, and the error reports the size and the limit. The limits are far above what Mesos
//! frameworks send; `docs/limits.md` lists them.

use std::collections::BTreeMap;

use mezzo_proto::internal::v1::{AgentTask, Register};
use mezzo_proto::v1::scheduler::Call;
use mezzo_proto::{decoded_size, memory_of, v1};
use mezzo_types::{
    RESOURCES_MAX, Resources, Value, check_attribute_sizes, top_level_role, user_of,
};
use prost::Message;

use crate::operator::OperatorCommand;

/// Maximum size of a command in the replicated log, in bytes. The limits for all kinds of records are lower.
pub const COMMAND_BYTES_MAX: usize = 8 << 20;

/// Maximum size of a FrameworkInfo. It is stored for as long as the framework may resubscribe.
pub(crate) const FRAMEWORK_INFO_BYTES_MAX: usize = 64 << 10;

/// Maximum size of an AgentInfo, including the configured resources and attributes. Every API response that lists
/// agents contains the AgentInfo.
pub(crate) const AGENT_INFO_BYTES_MAX: usize = 128 << 10;

/// Maximum length of an agent's hostname, region, zone, boot ID and address. The master keeps them for weeks after the
/// agent disconnects, and matches regular expressions against some of them. DNS names have at most 253 bytes.
const AGENT_NAME_BYTES_MAX: usize = 255;

/// Maximum size of a FrameworkInfo that an agent reports after the registry was lost. It exceeds
/// [`FRAMEWORK_INFO_BYTES_MAX`], because the framework may have subscribed before that limit was introduced.
const RETURNED_FRAMEWORK_BYTES_MAX: usize = 4 << 20;

/// Maximum size of an agent's resources, including reservations and volumes.
pub(crate) const AGENT_RESOURCES_BYTES_MAX: usize = 2 << 20;

/// Maximum number of reservations and volumes on an agent. Each offer and task is compared with them.
const AGENT_RESOURCES_MAX: usize = 2000;

/// Maximum number of reservations and volumes that one top-level role, with its subroles, may have on one agent.
/// Without this limit, one role could use up [`AGENT_RESOURCES_MAX`] and block all other roles, even after its
/// frameworks are gone.
const ROLE_RESOURCES_MAX: usize = 500;

/// Maximum size of the reservations and volumes of a top-level role's subtree on one agent, so that one role cannot use
/// up the agent's limit.
const ROLE_RESOURCES_BYTES_MAX: usize = AGENT_RESOURCES_BYTES_MAX / 4;

/// Maximum size of a task, including its executor. The agent must checkpoint it.
pub(crate) const TASK_BYTES_MAX: usize = 4 << 20;

/// Maximum size of an ExecutorInfo. The master keeps it while the executor runs.
pub(crate) const EXECUTOR_BYTES_MAX: usize = 1 << 20;

/// Maximum size of the task fields that the master keeps for GET_TASKS: name, labels, discovery, container, checks.
pub(crate) const TASK_DESCRIPTION_BYTES_MAX: usize = 256 << 10;

/// Maximum total size of the tasks in one ACCEPT. One agent must checkpoint them together.
pub(crate) const ACCEPT_BYTES_MAX: usize = 24 << 20;

/// Maximum size of the data in a MESSAGE call. Such messages may fill half of an agent's queue, so one more must fit
/// into the other half; otherwise the master would close the agent's connection.
const EXECUTOR_MESSAGE_BYTES_MAX: usize = 16 << 20;

/// Maximum number of tasks or operations to reconcile in one call. The master handles no other calls until it has
/// answered all entries.
const RECONCILED_MAX: usize = 100_000;

/// Maximum number of operations, and of launched tasks, in one ACCEPT. Each becomes a message to the agent.
const OPERATIONS_MAX: usize = 10_000;

/// Maximum length of an error message. It may quote the request, and is repeated for each task of that request.
const MESSAGE_BYTES_MAX: usize = 4096;

/// Limits the time for parsing the range and set resources of one call, such as ports. Each resource is merged into a
/// list, which requires a scan of all ranges and set items that are already in the list. This constant is the maximum
/// number of ranges and items scanned in total.
const VALUES_MAX: usize = 1_000_000;

/// Maximum length of a user name or a principal. Tasks and audit entries carry copies.
const NAME_BYTES_MAX: usize = 1024;

/// Maximum length of the name of a scalar resource of an agent or a quota. The allocator compares these names often.
pub(crate) const RESOURCE_NAME_BYTES_MAX: usize = 255;

/// Maximum length of an id or UUID in a status that an agent reports.
pub(crate) const STATUS_ID_BYTES_MAX: usize = 255;

/// Returns the message, cut to `MESSAGE_BYTES_MAX`. The middle is removed, because the start names the field and the
/// end states the rule.
pub(crate) fn shortened(message: &str) -> String {
    if message.len() <= MESSAGE_BYTES_MAX {
        return message.to_owned();
    }
    let half = (MESSAGE_BYTES_MAX - '…'.len_utf8()) / 2;
    let start = &message[..message.floor_char_boundary(half)];
    let end = &message[message.ceil_char_boundary(message.len() - half)..];
    format!("{start}…{end}")
}

/// Checks the number of entries in a scheduler call, and the size of a message for an executor.
pub(crate) fn call(call: &Call) -> Result<(), String> {
    let accepted = call.accept.iter().flat_map(|accept| &accept.operations);
    let launches = accepted.clone().filter_map(|operation| operation.launch.as_ref());
    let launched = launches.map(|launch| launch.task_infos.len()).sum();
    let groups = accepted.clone().filter_map(|operation| operation.launch_group.as_ref());
    let grouped = groups.map(|group| group.task_group.tasks.len()).sum();
    let tasks = call.reconcile.as_ref().map_or(0, |call| call.tasks.len());
    let operations = call.reconcile_operations.as_ref().map_or(0, |call| call.operations.len());
    for (field, count, most) in [
        ("accept.operations", accepted.count(), OPERATIONS_MAX),
        ("accept.operations.launch.task_infos", launched, OPERATIONS_MAX),
        ("accept.operations.launch_group.task_group.tasks", grouped, OPERATIONS_MAX),
        ("reconcile.tasks", tasks, RECONCILED_MAX),
        ("reconcile_operations.operations", operations, RECONCILED_MAX),
    ] {
        if count > most {
            return Err(format!(
                "{field} has {count} entries: it may have at most {most}; use several calls"
            ));
        }
    }
    let data = call.message.as_ref().map_or(0, |message| message.data.len());
    if data > EXECUTOR_MESSAGE_BYTES_MAX {
        return Err(format!(
            "message.data has {data} bytes: it may have at most {EXECUTOR_MESSAGE_BYTES_MAX}"
        ));
    }
    values(call.accept.as_ref().map_or(&[], |accept| &accept.operations))
}

/// Returns the resource lists of an operation, regardless of its type. Tasks and executors are not included.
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
fn value_count(resource: &v1::Resource) -> usize {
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

/// Limits the number of ranges and set items before they are parsed. Parsing takes quadratic time, because merging a
/// resource scans all earlier values of its list.
pub(crate) fn values(operations: &[v1::offer::Operation]) -> Result<(), String> {
    let mut visits = 0;
    for operation in operations {
        let group = operation.launch_group.iter();
        let tasks = operation.launch.iter().flat_map(|launch| &launch.task_infos);
        let tasks = tasks.chain(group.clone().flat_map(|group| &group.task_group.tasks));
        let executors = tasks.clone().filter_map(|task| task.executor.as_ref());
        let executors = executors.chain(group.map(|group| &group.executor));
        let lists = resource_lists(operation)
            .chain(tasks.map(|task| &task.resources[..]))
            .chain(executors.map(|executor| &executor.resources[..]));
        visits += lists.map(parsing_steps).sum::<usize>();
    }
    if visits <= VALUES_MAX {
        return Ok(());
    }
    Err(format!(
        "the resources of this call have too many ranges and set items: merging them would take \
         {visits} steps, but the limit is {VALUES_MAX}; merge resources of the same name, or use \
         several calls"
    ))
}

/// Checks the length of a user name or a principal.
pub(crate) fn name(field: &str, name: Option<&str>) -> Result<(), String> {
    let bytes = name.map_or(0, str::len);
    if bytes <= NAME_BYTES_MAX {
        return Ok(());
    }
    Err(format!("{field} has {bytes} bytes: it may have at most {NAME_BYTES_MAX}"))
}

/// Returns the encoded length of a resource plus the memory overhead of its reservation labels.
pub(crate) fn resource_bytes(resource: &v1::Resource) -> usize {
    let reservations = resource.reservations.iter().map(|reservation| &reservation.labels);
    let legacy = resource.reservation.iter().map(|reservation| &reservation.labels);
    let labels: usize = reservations.chain(legacy).flatten().map(|of| of.labels.len()).sum();
    resource.encoded_len() + labels * size_of::<v1::Label>()
}

/// A function that returns the size of a resource.
type Measure = fn(&v1::Resource) -> usize;

/// Maximum number of ranges, mostly of ports, that may be left of the offered resources after a launch, and that an
/// agent's resources may have after an operation. Taking ports from the middle of a range splits that range in two.
pub(crate) const RANGES_MAX: usize = 2500;

/// Returns the number of separate ranges in all resources of type RANGES.
pub(crate) fn count_ranges(resources: &Resources) -> usize {
    let ranges = resources.iter().map(|resource| match &resource.value {
        Value::Ranges(ranges) => ranges.iter().count(),
        Value::Scalar(_) | Value::Set(_) => 0,
    });
    ranges.sum()
}

/// Checks the size limits for an agent's resources after an operation such as RESERVE or CREATE.
pub(crate) fn converted_resources(before: &Resources, after: &Resources) -> Result<(), String> {
    let ranges = count_ranges(after);
    if ranges > count_ranges(before).max(RANGES_MAX) {
        return Err(format!(
            "the operation would split the agent's ports into {ranges} ranges: at most \
             {RANGES_MAX} are allowed; use consecutive ports"
        ));
    }
    let check = |resources: &Resources, measure: Measure| {
        let messages = resources.to_proto();
        agent_resources(&messages, measure)?;
        resources_of_roles(&messages, measure)
    };
    match check(after, resource_bytes) {
        // The agent's resources exceeded the limit even before this operation. That is possible because earlier
        // releases measured their encoded length, not their memory use. Keep measuring the encoded length for such an
        // agent; otherwise every operation on it would fail.
        Err(_) if check(before, resource_bytes).is_err() => check(after, Message::encoded_len),
        checked => checked,
    }
}

/// Checks the size of a FrameworkInfo.
pub(crate) fn framework_info(info: &v1::FrameworkInfo) -> Result<(), String> {
    let bytes = info.encoded_len();
    if bytes <= FRAMEWORK_INFO_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "framework_info has {bytes} bytes: it may have at most {FRAMEWORK_INFO_BYTES_MAX}; shorten its labels, roles or name"
    ))
}

/// Checks the size of an agent's resources.
fn agent_resources(resources: &[v1::Resource], measure: Measure) -> Result<(), String> {
    if resources.len() > AGENT_RESOURCES_MAX {
        return Err(format!(
            "the agent would have {} reservations and volumes: it may have at most {AGENT_RESOURCES_MAX}",
            resources.len()
        ));
    }
    let bytes: usize = resources.iter().map(measure).sum();
    if bytes <= AGENT_RESOURCES_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "the agent's resources with their reservations and volumes would have {bytes} bytes: they may have at most \
         {AGENT_RESOURCES_BYTES_MAX}; shorten the labels of reservations, or use fewer of them"
    ))
}

/// Checks how many reservations and volumes the roles of one agent have, and how large they are.
fn resources_of_roles(resources: &[v1::Resource], measure: Measure) -> Result<(), String> {
    let mut by_role = BTreeMap::<&str, (usize, usize)>::new();
    for resource in resources {
        let Some(role) = resource.reservations.last().map(|last| last.role()) else { continue };
        let (count, bytes) = by_role.entry(top_level_role(role)).or_default();
        *count += 1;
        *bytes += measure(resource);
    }
    for (role, (count, bytes)) in by_role {
        if count > ROLE_RESOURCES_MAX {
            return Err(format!(
                "the role '{role}' and its subroles would have {count} reservations and volumes on \
                 the agent: they may have at most {ROLE_RESOURCES_MAX}"
            ));
        }
        if bytes > ROLE_RESOURCES_BYTES_MAX {
            return Err(format!(
                "the reservations and volumes of the role '{role}' and its subroles would have \
                 {bytes} bytes on the agent: they may have at most {ROLE_RESOURCES_BYTES_MAX}; \
                 shorten the labels of reservations, or use fewer of them"
            ));
        }
    }
    Ok(())
}

/// Fixed memory overhead of an agent, excluding its AgentInfo, reservations and volumes.
const AGENT_BYTES: usize = 10 << 10;

/// Memory overhead of one agent resource, for the copies in the allocator and the API view (the copy of the state that
/// serves reads). The encoded resource can be as small as 20 bytes.
const RESOURCE_BYTES: usize = 800;

/// Memory overhead of one range or set item.
const VALUE_BYTES: usize = 200;

/// Returns the number of bytes that an agent counts against the memory budget of its principal.
pub(crate) fn of_agent(info: &v1::AgentInfo, total_resources: &[v1::Resource]) -> usize {
    let memory = |resource: &v1::Resource| {
        RESOURCE_BYTES + VALUE_BYTES * value_count(resource) + resource_bytes(resource)
    };
    // A registration lists the same resources twice: as configured, and as the total after operations. Count only the
    // larger list.
    let started: usize = info.resources.iter().map(memory).sum();
    let total: usize = total_resources.iter().map(memory).sum();
    AGENT_BYTES + memory_of(info) + started.max(total)
}

/// Maximum number of ranges, mostly of ports, in the executors and tasks of one agent registration. The limit bounds
/// the cost of adding up their resources. Tasks that the master already knows do not count, because they were checked
/// at launch.
pub(crate) const USED_RANGES_MAX: usize = 5000;

fn used_ranges(register: &Register, is_known: impl Fn(&str, &str) -> bool) -> usize {
    let count = |resources: &[v1::Resource]| -> usize {
        let ranges = resources.iter().filter_map(|resource| resource.ranges.as_ref());
        ranges.map(|ranges| ranges.range.len()).sum()
    };
    let tasks = register.tasks.iter().chain(&register.ending_tasks).filter_map(|task| {
        let info = v1::TaskInfo::decode(task.task_info.as_ref()).ok()?;
        (!is_known(&task.framework_id, &info.task_id.value)).then_some(info)
    });
    let executors = register.executors.iter().filter_map(|of| of.executor_info.as_ref());
    tasks.map(|task| count(&task.resources)).sum::<usize>()
        + executors.map(|executor| count(&executor.resources)).sum::<usize>()
}

/// Maximum memory of the decoded tasks in one message of an agent. Agents keep their lists below half of this limit.
const REPORTED_TASKS_BYTES_MAX: usize = 512 << 20;

/// Checks the memory that an agent's task lists take when they are decoded, and removes the tasks that cannot be measured.
/// The tasks arrive as bytes, so the limit for decoding the message does not cover them.
pub(crate) fn reported_tasks<'a>(
    lists: impl IntoIterator<Item = &'a mut Vec<AgentTask>>,
) -> Result<(), String> {
    let mut total = 0;
    for list in lists {
        list.retain(|task| {
            let Ok(bytes) = decoded_size::<v1::TaskInfo>(&task.task_info) else { return false };
            total += bytes.saturating_sub(size_of::<v1::TaskInfo>());
            true
        });
    }
    if total <= REPORTED_TASKS_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "the tasks that the agent reports take {total} bytes of memory: the limit is \
         {REPORTED_TASKS_BYTES_MAX}; kill some of the tasks"
    ))
}

/// Maximum number of tasks and executors in one registration. Agents hold at most 16,000; agents of earlier releases had
/// no limit.
const REPORTED_MAX: usize = 50_000;

/// Checks the size of an agent's registration. `is_known` takes a framework id and a task id, and returns whether the
/// master knows the task.
pub(crate) fn registration(
    register: &Register,
    is_known: impl Fn(&str, &str) -> bool,
) -> Result<(), String> {
    let count = register.tasks.len() + register.ending_tasks.len() + register.executors.len();
    if count > REPORTED_MAX {
        return Err(format!(
            "the agent reports {count} tasks and executors: a registration may report at most \
             {REPORTED_MAX}; kill some of the tasks"
        ));
    }
    let ranges = used_ranges(register, is_known);
    if ranges > USED_RANGES_MAX {
        return Err(format!(
            "the tasks that the agent reports use {ranges} ranges of ports: a registration may \
             report at most {USED_RANGES_MAX}; kill some of the tasks"
        ));
    }
    agent_resources(&register.total_resources, Message::encoded_len)?;
    // The master writes a reported `FrameworkInfo` to the log if the registry has lost that framework, so it must fit
    // into a log entry. The usual, lower limit does not apply, because the framework may have subscribed before that
    // limit existed.
    let largest = register.frameworks.iter().map(Message::encoded_len).max().unwrap_or_default();
    if largest > RETURNED_FRAMEWORK_BYTES_MAX {
        return Err(format!(
            "the agent reports a framework whose framework_info has {largest} bytes: the limit is \
             {RETURNED_FRAMEWORK_BYTES_MAX}; stop the tasks of that framework on the agent"
        ));
    }
    let info = register.agent_info.as_ref();
    let domain = info.and_then(|info| info.domain.as_ref()?.fault_domain.as_ref());
    for (field, text) in [
        ("hostname", info.map_or("", |info| &info.hostname)),
        ("region", domain.map_or("", |domain| &domain.region.name)),
        ("zone", domain.map_or("", |domain| &domain.zone.name)),
        ("boot ID", &register.boot_id),
        ("address", &register.ip),
    ] {
        let bytes = text.len();
        if bytes > AGENT_NAME_BYTES_MAX {
            return Err(format!(
                "the agent's {field} has {bytes} bytes: it may have at most {AGENT_NAME_BYTES_MAX}"
            ));
        }
    }
    let attributes = info.map_or(&[][..], |info| &info.attributes);
    check_attribute_sizes(attributes)
        .map_err(|error| format!("{error}; shorten the agent's --attributes"))?;
    let info = info.map_or(0, Message::encoded_len);
    let bytes = info + register.version.len() + register.boot_id.len() + register.ip.len();
    if bytes <= AGENT_INFO_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "the agent's description has {bytes} bytes: it may have at most {AGENT_INFO_BYTES_MAX}; shorten --attributes or \
         --resources"
    ))
}

/// Checks how many resources a task or an executor asks for.
fn resources(asking: &str, id: &str, resources: &[v1::Resource]) -> Result<(), String> {
    let count = resources.len();
    if count <= RESOURCES_MAX {
        return Ok(());
    }
    Err(format!("{asking} '{id}' names {count} resources: it may name at most {RESOURCES_MAX}"))
}

/// Checks the size of a task. `bytes` is its encoded length as sent to the agent, including unknown fields.
pub(crate) fn task(task: &v1::TaskInfo, bytes: usize) -> Result<(), String> {
    let id = &task.task_id.value;
    if bytes > TASK_BYTES_MAX {
        return Err(format!(
            "task '{id}' has {bytes} bytes: it may have at most {TASK_BYTES_MAX}; pass large data as a file in \
             command.uris"
        ));
    }
    name("command.user", user_of(task))?;
    resources("task", id, &task.resources)?;
    if let Some(own) = &task.executor {
        resources("executor", &own.executor_id.value, &own.resources)?;
    }
    if bytes <= TASK_DESCRIPTION_BYTES_MAX {
        return Ok(());
    }
    let described = description_bytes(task);
    if described <= TASK_DESCRIPTION_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "task '{id}' has {described} bytes of name, labels, discovery, container and checks: it \
         may have at most {TASK_DESCRIPTION_BYTES_MAX}; put large values into 'data' or 'command', \
         which do not count towards this limit"
    ))
}

/// Checks the size of an executor.
pub(crate) fn executor(executor: &v1::ExecutorInfo) -> Result<(), String> {
    resources("executor", &executor.executor_id.value, &executor.resources)?;
    name("executor.command.user", executor.command.as_ref().and_then(|of| of.user.as_deref()))?;
    let bytes = executor.encoded_len();
    if bytes <= EXECUTOR_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "executor '{}' has {bytes} bytes: it may have at most {EXECUTOR_BYTES_MAX}; pass large data as a file in \
         command.uris",
        executor.executor_id.value
    ))
}

/// Memory that the allocator needs for each level of a role, in bytes. The role `eng/web` has two levels.
const ROLE_BYTES: usize = 1 << 10;

/// Memory of a role that is not charged to its tasks and executors. Enough for a role with three short levels.
const UNCHARGED_ROLE_BYTES: usize = 4 << 10;

/// Returns the memory that the allocator needs for a role, in bytes. Each ancestor of the role also has an entry, with
/// copies of its name.
pub(crate) fn of_role(role: &str) -> usize {
    role.split('/').count() * (ROLE_BYTES + 2 * role.len())
}

/// Returns the number of bytes that a task or executor is charged for its role. The allocator keeps the role while the
/// task or executor holds resources, even if no framework is subscribed to the role.
pub(crate) fn of_held_role(role: &str) -> usize {
    of_role(role).saturating_sub(UNCHARGED_ROLE_BYTES)
}

/// Fixed memory overhead of a task: its record, its entries in the indexes, and its first status.
const TASK_RECORD_BYTES: usize = 640;

/// Returns the number of bytes that a task counts against the memory budget of its principal, without large statuses.
pub(crate) fn of_task(task: &v1::TaskInfo) -> usize {
    TASK_RECORD_BYTES + 2 * task.task_id.value.len() + description_bytes(task)
}

/// Returns the size of the task fields that the API view (the copy of the state that serves reads) keeps.
fn description_bytes(task: &v1::TaskInfo) -> usize {
    fn length<M: Message>(part: Option<&M>) -> usize {
        part.map_or(0, Message::encoded_len)
    }
    let limits: usize = task.limits.keys().map(String::len).sum();
    let resources: usize = task.resources.iter().map(resource_bytes).sum();
    task.name.len()
        + user_of(task).map_or(0, str::len)
        + limits
        + resources
        + length(task.labels.as_ref())
        + length(task.discovery.as_ref())
        + length(task.container.as_ref())
        + length(task.health_check.as_ref())
}

/// Checks that an operator command is small enough for the replicated log.
pub(crate) fn operator_command(command: &OperatorCommand) -> Result<(), String> {
    let bytes = log_bytes(command);
    if bytes <= COMMAND_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "the request would take {bytes} bytes in the replicated log: the limit is \
         {COMMAND_BYTES_MAX}; send fewer entries at a time"
    ))
}

/// Returns an upper bound on the size of the command's log record. Every new operator command needs a case here.
fn log_bytes(command: &OperatorCommand) -> usize {
    /// Upper bound on the protobuf tags and lengths around a list element, in bytes.
    const FRAME: usize = 16;
    fn total<M: Message>(messages: &[M]) -> usize {
        messages.iter().map(|message| message.encoded_len() + FRAME).sum()
    }
    match command {
        OperatorCommand::UpdateWeights(weights) => total(weights),
        OperatorCommand::UpdateQuotas { quotas, .. } => total(quotas),
        // SET_QUOTA stores the amounts twice: as the guarantee and as the limit.
        OperatorCommand::SetQuota(request) => 2 * request.encoded_len(),
        OperatorCommand::RemoveQuota { role } => role.len() + FRAME,
        OperatorCommand::UpdateSchedule(schedule) => {
            // The record stores each machine twice: in its maintenance window, and in the list of machines.
            let machines = schedule.windows.iter().map(|window| {
                let each = window.unavailability.encoded_len() + FRAME;
                total(&window.machine_ids) + each * window.machine_ids.len()
            });
            schedule.encoded_len() + machines.sum::<usize>()
        }
        OperatorCommand::StartMaintenance(machines)
        | OperatorCommand::StopMaintenance(machines) => total(machines),
        OperatorCommand::AddMaster(master) => master.encoded_len() + FRAME,
        OperatorCommand::RecordMasterVersions(masters) => total(masters),
        OperatorCommand::Drain { .. }
        | OperatorCommand::Deactivate(_)
        | OperatorCommand::Reactivate(_)
        | OperatorCommand::RemoveMaster(_) => FRAME,
    }
}
