//! Limits on an agent's registration and on the tasks that an agent reports.

use mezzo_proto::internal::v1::{AgentTask, Register};
use mezzo_proto::{decoded_size, v1};
use mezzo_types::{ALLOWED_HOST_PATHS_MAX, check_attribute_sizes};
use prost::Message;

use super::resources::check_agent_resources;
use crate::refusal::{Refusal, too_large};

/// Maximum size of an AgentInfo, including the configured resources and attributes. Every API
/// response that lists agents contains the AgentInfo.
pub(crate) const AGENT_INFO_BYTES_MAX: usize = 128 << 10;

/// Maximum length of an agent's hostname, region, zone, boot ID and address. The master keeps them
/// for weeks after the agent disconnects, and matches regular expressions against some of them. DNS
/// names have at most 253 bytes.
const AGENT_NAME_BYTES_MAX: usize = 255;

/// Maximum size of a FrameworkInfo that an agent reports after the registry was lost. It exceeds
/// [`super::FRAMEWORK_INFO_BYTES_MAX`], because the framework may have subscribed before that limit
/// was introduced.
const REPORTED_FRAMEWORK_BYTES_MAX: usize = 4 << 20;

/// Maximum number of ranges, mostly of ports, in the executors and tasks of one agent registration.
/// The limit bounds the cost of adding up their resources. Tasks that the master already knows do
/// not count, because they were checked at launch.
///
/// The same limit applies to the ranges that the master has accumulated from all registrations of
/// one agent. Beyond it, the master accepts the agent, but treats newly reported ports as free.
pub(crate) const USED_RANGES_MAX: usize = 5000;

/// Maximum memory that the tasks in one message from an agent may take once decoded. A correct
/// agent never reports more than half of this amount. The master ignores a single task that takes
/// more than half, as it does a malformed task.
const REPORTED_TASKS_BYTES_MAX: usize = 512 << 20;

/// Maximum number of tasks and executors in one registration. An agent limits itself to 16,000. The
/// master's limit is higher, because a refused registration would cut off all tasks of the agent.
const REPORTED_MAX: usize = 50_000;

fn used_ranges(register: &Register, is_known: impl Fn(&str, &str) -> bool) -> usize {
    let count = |resources: &[v1::Resource]| -> usize {
        let ranges = resources.iter().filter_map(|resource| resource.ranges.as_ref());
        ranges.map(|ranges| ranges.range.len()).sum()
    };

    let tasks = register.tasks.iter().chain(&register.ending_tasks).filter_map(|task| {
        let info = v1::TaskInfo::decode(task.task_info.as_ref()).ok()?;
        (!is_known(&task.framework_id, &info.task_id.value)).then_some(info)
    });
    let executors =
        register.executors.iter().filter_map(|executor| executor.executor_info.as_ref());
    tasks.map(|task| count(&task.resources)).sum::<usize>()
        + executors.map(|executor| count(&executor.resources)).sum::<usize>()
}

/// Checks how much memory the tasks that an agent reports would take once decoded. Removes each
/// task whose `TaskInfo` is malformed or too large to decode. The `TaskInfo`s are embedded as
/// opaque bytes, so the memory limit for decoding the enclosing message does not cover them.
pub(crate) fn reported_tasks<'a>(
    lists: impl IntoIterator<Item = &'a mut Vec<AgentTask>>,
) -> Result<(), Refusal> {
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
    Err(too_large!(
        "the tasks that the agent reports take {total} bytes of memory: the limit is \
         {REPORTED_TASKS_BYTES_MAX}; kill some of the tasks"
    ))
}

/// Checks the size of an agent's registration. `is_known` takes a framework id and a task id, and
/// returns whether the master knows the task.
pub(crate) fn registration(
    register: &Register,
    is_known: impl Fn(&str, &str) -> bool,
) -> Result<(), Refusal> {
    let count = register.tasks.len() + register.ending_tasks.len() + register.executors.len();
    if count > REPORTED_MAX {
        return Err(too_large!(
            "the agent reports {count} tasks and executors: a registration may report at most \
             {REPORTED_MAX}; kill some of the tasks"
        ));
    }

    let ranges = used_ranges(register, is_known);
    if ranges > USED_RANGES_MAX {
        return Err(too_large!(
            "the tasks that the agent reports use {ranges} ranges of ports: a registration may \
             report at most {USED_RANGES_MAX}; kill some of the tasks"
        ));
    }
    check_agent_resources(&register.total_resources, Message::encoded_len)?;

    // The master writes a reported `FrameworkInfo` to the log if the registry has lost that
    // framework, so it must fit into a log entry. The usual, lower limit does not apply, because
    // the framework may have subscribed before that limit existed.
    let largest = register.frameworks.iter().map(Message::encoded_len).max().unwrap_or_default();
    if largest > REPORTED_FRAMEWORK_BYTES_MAX {
        return Err(too_large!(
            "the agent reports a framework whose framework_info has {largest} bytes: the limit is \
             {REPORTED_FRAMEWORK_BYTES_MAX}; stop the tasks of that framework on the agent"
        ));
    }

    let info = register.agent_info.as_ref();
    let domain = info.and_then(|info| info.domain.as_ref()?.fault_domain.as_ref());
    for (field, text) in [
        ("hostname", info.map_or("", |info| &info.hostname)),
        ("machine name", info.map_or("", |info| info.machine_name())),
        ("architecture", info.map_or("", |info| info.architecture())),
        ("region", domain.map_or("", |domain| &domain.region.name)),
        ("zone", domain.map_or("", |domain| &domain.zone.name)),
        ("boot ID", &register.boot_id),
        ("address", &register.ip),
    ] {
        let bytes = text.len();
        if bytes > AGENT_NAME_BYTES_MAX {
            return Err(too_large!(
                "the agent's {field} has {bytes} bytes: it may have at most {AGENT_NAME_BYTES_MAX}"
            ));
        }
    }

    let attributes = info.map_or(&[][..], |info| &info.attributes);
    check_attribute_sizes(attributes)
        .map_err(|error| too_large!("{error}; shorten the agent's --attributes"))?;

    let paths = info.map_or(0, |info| info.allowed_host_paths.len());
    if paths > ALLOWED_HOST_PATHS_MAX {
        return Err(too_large!(
            "the agent has {paths} --allowed-host-paths: it may have at most {ALLOWED_HOST_PATHS_MAX}"
        ));
    }

    let info = info.map_or(0, Message::encoded_len);
    let texts = [&register.version, &register.release, &register.boot_id, &register.ip];
    let bytes = info + texts.into_iter().map(String::len).sum::<usize>();
    if bytes <= AGENT_INFO_BYTES_MAX {
        return Ok(());
    }
    Err(too_large!(
        "the agent's description has {bytes} bytes: it may have at most {AGENT_INFO_BYTES_MAX}; shorten --attributes or \
         --resources"
    ))
}
