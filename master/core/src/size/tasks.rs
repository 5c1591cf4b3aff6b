//! Limits on the tasks and executors that a framework launches.

use mezzo_proto::v1;
use mezzo_types::{RESOURCES_MAX, user_of};
use prost::Message;

use super::name;
use super::resources::resource_bytes;
use crate::refusal::{Refusal, too_large};

/// Maximum size of a task, including its executor. The agent must checkpoint it.
pub(crate) const TASK_BYTES_MAX: usize = 4 << 20;

/// Maximum size of an ExecutorInfo. The master keeps it while the executor runs.
pub(crate) const EXECUTOR_BYTES_MAX: usize = 1 << 20;

/// Maximum size of the task fields that the master keeps for GET_TASKS, such as the name and the
/// labels.
pub(crate) const TASK_DESCRIPTION_BYTES_MAX: usize = 256 << 10;

/// Maximum total size of the tasks in one ACCEPT. One agent must checkpoint them together. The
/// tasks that do not fit get `TASK_ERROR`.
///
/// Each launch carries a copy of the FrameworkInfo. These copies have a separate limit of the same
/// size.
pub(crate) const ACCEPT_BYTES_MAX: usize = 24 << 20;

/// Checks how many resources a task or an executor asks for.
fn check_resource_count(
    task_or_executor: &str,
    id: &str,
    resources: &[v1::Resource],
) -> Result<(), Refusal> {
    let count = resources.len();
    if count <= RESOURCES_MAX {
        return Ok(());
    }
    Err(too_large!(
        "{task_or_executor} '{id}' names {count} resources: it may name at most {RESOURCES_MAX}"
    ))
}

/// Checks the size of a task. `bytes` is its encoded length as sent to the agent, including unknown
/// fields.
pub(crate) fn task(task: &v1::TaskInfo, bytes: usize) -> Result<(), Refusal> {
    let id = &task.task_id.value;
    if bytes > TASK_BYTES_MAX {
        return Err(too_large!(
            "task '{id}' has {bytes} bytes: it may have at most {TASK_BYTES_MAX}; pass large data as a file in \
             command.uris"
        ));
    }

    name("command.user", user_of(task))?;
    check_resource_count("task", id, &task.resources)?;
    if let Some(executor) = &task.executor {
        check_resource_count("executor", &executor.executor_id.value, &executor.resources)?;
    }

    if bytes <= TASK_DESCRIPTION_BYTES_MAX {
        return Ok(());
    }
    let description_size = description_bytes(task);
    if description_size <= TASK_DESCRIPTION_BYTES_MAX {
        return Ok(());
    }
    Err(too_large!(
        "task '{id}' has {description_size} bytes of name, labels, discovery, container and checks: it \
         may have at most {TASK_DESCRIPTION_BYTES_MAX}; put large values into 'data' or 'command', \
         which do not count towards this limit"
    ))
}

/// Checks the size of an executor.
pub(crate) fn executor(executor: &v1::ExecutorInfo) -> Result<(), Refusal> {
    check_resource_count("executor", &executor.executor_id.value, &executor.resources)?;
    name(
        "executor.command.user",
        executor.command.as_ref().and_then(|command| command.user.as_deref()),
    )?;

    let bytes = executor.encoded_len();
    if bytes <= EXECUTOR_BYTES_MAX {
        return Ok(());
    }
    Err(too_large!(
        "executor '{}' has {bytes} bytes: it may have at most {EXECUTOR_BYTES_MAX}; pass large data as a file in \
         command.uris",
        executor.executor_id.value
    ))
}

/// Returns the size of the task fields that the API view (the copy of the state that serves reads)
/// keeps.
pub(super) fn description_bytes(task: &v1::TaskInfo) -> usize {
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
