//! The master's limits, for a scheduler that checks work before it accepts that work.

use mezzo_proto::v1;
use mezzo_types::user_of;
use prost::Message;

/// Maximum number of a framework's roles.
pub const ROLES_MAX: usize = 1000;
/// Maximum size of a framework's roles, as [`role_bytes`] counts them. The other fields of the
/// FrameworkInfo get the rest of its 64 KiB.
pub const ROLE_LIST_BYTES_MAX: usize = 56 << 10;
/// Maximum size of a value in the masters' store.
pub const VALUE_BYTES_MAX: usize = 4 << 20;
/// Maximum size of a task. Applied to a whole task group, it lets several groups fit into one
/// ACCEPT.
pub const LAUNCH_BYTES_MAX: usize = 4 << 20;

/// The master's 256 KiB, less room for the resources, which depend on the offer.
const DESCRIPTION_BYTES_MAX: usize = 248 << 10;
/// The master's 1 MiB, less room for the resources.
const EXECUTOR_BYTES_MAX: usize = 960 << 10;
/// Maximum size of the command of a check or of `preStop`.
const CHECK_COMMAND_BYTES_MAX: usize = 64 << 10;
/// Maximum length of the name of a task's user.
const USER_BYTES_MAX: usize = 1024;

/// A part of a launch or a record that is too large.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{part} would have {bytes} bytes, but may have at most {max}")]
pub struct SizeError {
    part: &'static str,
    bytes: usize,
    max: usize,
}

/// Checks the size of `part`, which is the subject of the error's sentence.
///
/// # Errors
/// `bytes` exceeds `max`.
pub fn check_size(part: &'static str, bytes: usize, max: usize) -> Result<(), SizeError> {
    if bytes > max { Err(SizeError { part, bytes, max }) } else { Ok(()) }
}

/// Returns the size that a role adds to a FrameworkInfo, with its tag and its length.
pub fn role_bytes(role: &str) -> usize {
    role.len() + 3
}

/// Checks a task that need not have its resources yet.
///
/// # Errors
/// The master would refuse the task for its size.
pub fn check_task(task: &v1::TaskInfo) -> Result<(), SizeError> {
    check_size("the task", task.encoded_len(), LAUNCH_BYTES_MAX)?;
    check_size("the user's name", user_of(task).map_or(0, str::len), USER_BYTES_MAX)?;

    let description = length(&task.labels)
        + length(&task.discovery)
        + length(&task.container)
        + length(&task.health_check);
    let part = "the labels, ports, volumes and files of the task";
    check_size(part, description, DESCRIPTION_BYTES_MAX)?;

    for command in check_commands(task) {
        check_size("the command of a check", command.encoded_len(), CHECK_COMMAND_BYTES_MAX)?;
    }
    if let Some(executor) = &task.executor {
        check_executor(executor)?;
    }
    Ok(())
}

/// Checks an executor that need not have its resources yet.
///
/// # Errors
/// The master would refuse the executor for its size.
pub fn check_executor(executor: &v1::ExecutorInfo) -> Result<(), SizeError> {
    check_size("the executor", executor.encoded_len(), EXECUTOR_BYTES_MAX)
}

fn check_commands(task: &v1::TaskInfo) -> Vec<&v1::CommandInfo> {
    let mut commands = Vec::new();
    if let Some(check) = &task.health_check {
        commands.extend(&check.command);
    }
    if let Some(check) = task.check.as_ref().and_then(|check| check.command.as_ref()) {
        commands.push(&check.command);
    }
    if let Some(lifecycle) = &task.lifecycle {
        for check in lifecycle.health_checks.iter().chain(&lifecycle.readiness_check) {
            commands.extend(&check.command);
        }
        commands.extend(&lifecycle.pre_stop);
    }
    commands
}

fn length(part: &Option<impl Message>) -> usize {
    part.as_ref().map_or(0, Message::encoded_len)
}
