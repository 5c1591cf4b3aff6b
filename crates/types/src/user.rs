//! The user that a task runs as.

use mezzo_proto::v1;

/// Returns the user of the task's command, or else of its executor. `None` means the framework's
/// user.
pub fn user_of(info: &v1::TaskInfo) -> Option<&str> {
    let task_user = info.command.as_ref().and_then(|command| command.user.as_deref());
    let executor = info.executor.as_ref().and_then(|executor| executor.command.as_ref());
    task_user.or_else(|| executor?.user.as_deref())
}
