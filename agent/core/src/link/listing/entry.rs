//! [`Entry`]: an element of a registration's lists, at three levels of detail.

use mezzo_proto::internal::v1::{AgentExecutor, AgentOperation, AgentTask, Register};
use mezzo_proto::v1;
use mezzo_types::essential_status;
use prost::Message;

use crate::descriptions::merged_resources;
use crate::tasks::{Task, TaskKey};
use crate::updates::Updates;

/// Maximum size of the resources in a minimal entry. Ordinary CPUs, memory and disk fit.
const MINIMAL_RESOURCES_BYTES_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Detail {
    /// Lists only ids, state and small scalar resources, about 1 KiB per entry at most. A
    /// `FrameworkInfo` is not listed at all at this level.
    Minimal,
    /// Ids, state, users and all resources. The master needs the resources of executors, and of the
    /// tasks that are new to it.
    Brief,
    /// Everything except the data of tasks and executors.
    Full,
}

pub(in crate::link) enum Entry<'a> {
    Task(&'a TaskKey, &'a Task, &'a Updates),
    Executor(&'a v1::ExecutorInfo),
    Operation(&'a AgentOperation),
    Framework(&'a v1::FrameworkInfo),
}

impl Entry<'_> {
    /// Appends the entry to its list. Returns the number of ranges in the entry's resources.
    pub(super) fn add_to(&self, register: &mut Register, detail: Detail) -> usize {
        match *self {
            Entry::Task(key, task, updates) => {
                let (listed, ranges) = listed_task(key, task, updates, detail);
                let list = if task.is_abandoned() {
                    &mut register.ending_tasks
                } else {
                    &mut register.tasks
                };
                list.push(listed);
                ranges
            }
            Entry::Executor(info) => {
                let framework_id = info.framework_id.clone().unwrap_or_default().value;
                let info = listed_executor(info, detail);
                let ranges = range_count(&info.resources);
                register.executors.push(AgentExecutor { framework_id, executor_info: Some(info) });
                ranges
            }
            Entry::Operation(operation) => {
                register.operations.push(listed_operation(operation, detail));
                0
            }
            Entry::Framework(info) => {
                // List a FrameworkInfo completely or not at all. A master that has lost its
                // registry would store a shortened copy as the real description.
                if detail != Detail::Minimal {
                    register.frameworks.push(info.clone());
                }
                0
            }
        }
    }
}

/// Returns the entry of a task, and the number of ranges (such as port ranges) in its resources.
fn listed_task(
    key: &TaskKey,
    task: &Task,
    updates: &Updates,
    detail: Detail,
) -> (AgentTask, usize) {
    let framework_id = key.0.to_string();
    let (mut info, latest) = match detail {
        Detail::Full => {
            let task_info = task.spec().encoded_without_data();
            let is_acknowledged = |status: &&v1::TaskStatus| {
                updates.pending(key).all(|pending| pending.uuid != status.uuid)
            };
            let acknowledged =
                task.statuses().iter().take_while(is_acknowledged).cloned().collect();
            let listed =
                AgentTask { framework_id, task_info, latest: task.latest().cloned(), acknowledged };
            return (listed, range_count(&task.info().resources));
        }
        Detail::Brief => (task.spec().identification(), task.latest().map(essential_status)),
        Detail::Minimal => {
            let executor = task.info().executor.as_ref().map(|executor| v1::ExecutorInfo {
                executor_id: executor.executor_id.clone(),
                ..v1::ExecutorInfo::default()
            });
            let state = |latest: &v1::TaskStatus| v1::TaskStatus {
                state: latest.state() as i32,
                ..v1::TaskStatus::default()
            };
            let info = v1::TaskInfo { task_id: (&key.1).into(), executor, ..Default::default() };
            (info, task.latest().map(state))
        }
    };

    info.resources = listed_resources(&task.info().resources, detail);
    let task_info = info.encode_to_vec().into();
    (
        AgentTask { framework_id, task_info, latest, acknowledged: Vec::new() },
        range_count(&info.resources),
    )
}

fn listed_executor(info: &v1::ExecutorInfo, detail: Detail) -> v1::ExecutorInfo {
    if detail == Detail::Full {
        return v1::ExecutorInfo { data: None, ..info.clone() };
    }

    let user = match &info.command {
        Some(command) if detail == Detail::Brief => command.user.clone(),
        _ => None,
    };
    v1::ExecutorInfo {
        r#type: info.r#type,
        executor_id: info.executor_id.clone(),
        framework_id: info.framework_id.clone(),
        command: Some(v1::CommandInfo { user, ..v1::CommandInfo::default() }),
        resources: listed_resources(&info.resources, detail),
        ..v1::ExecutorInfo::default()
    }
}

/// Returns an operation's entry in a registration. Below `Detail::Full` the entry has only the ids
/// and the state. That is enough, because the master already has the request and gets the full
/// status with the next update.
fn listed_operation(operation: &AgentOperation, detail: Detail) -> AgentOperation {
    if detail == Detail::Full {
        return operation.clone();
    }
    let state = |latest: &v1::OperationStatus| v1::OperationStatus {
        state: latest.state() as i32,
        uuid: latest.uuid.clone(),
        ..v1::OperationStatus::default()
    };
    AgentOperation {
        operation_uuid: operation.operation_uuid.clone(),
        framework_id: operation.framework_id.clone(),
        info: None,
        latest: operation.latest.as_ref().map(state),
    }
}

/// Shortens `resources` for an entry of the agent's registration message, at `Detail::Brief` or
/// `Detail::Minimal`. Adds up resources of the same kind. Drops empty resources, because their
/// names could be arbitrarily long.
fn listed_resources(resources: &[v1::Resource], detail: Detail) -> Vec<v1::Resource> {
    let mut resources = merged_resources(resources);
    if detail == Detail::Minimal {
        let mut free_bytes = MINIMAL_RESOURCES_BYTES_MAX;
        resources.retain(|resource| {
            let bytes = resource.encoded_len();
            let fits = resource.scalar.is_some() && bytes <= free_bytes;
            free_bytes -= if fits { bytes } else { 0 };
            fits
        });
    }
    resources
}

fn range_count(resources: &[v1::Resource]) -> usize {
    let ranges = resources.iter().filter_map(|resource| resource.ranges.as_ref());
    ranges.map(|ranges| ranges.range.len()).sum()
}
