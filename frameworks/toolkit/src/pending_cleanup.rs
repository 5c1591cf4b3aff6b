//! Tasks that have stopped, but whose agent cannot report their end yet.

use mezzo_proto::v1::task_status::{Reason, Source};
use mezzo_proto::v1::{TaskState, TaskStatus};
use serde::{Deserialize, Serialize};

/// Limit on the message, which schedulers store.
const MESSAGE_BYTES_MAX: usize = 1024;

/// A slow step, such as an unmount, between the end of a task's process and its terminal update.
/// The task serves no requests, but still holds its resources and volumes.
///
/// Store this value, because the answers to `RECONCILE` have only the state `TASK_KILLING`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingCleanup {
    /// One sentence that names the step.
    pub message: String,
    /// True if the process has exited with 0 by itself.
    pub has_succeeded: bool,
}

impl PendingCleanup {
    /// Returns the cleanup that `status` reports, or `None` for any other update.
    pub fn from_status(status: &TaskStatus) -> Option<PendingCleanup> {
        let is_cleanup = status.state() == TaskState::TaskKilling
            && status.source() == Source::Agent
            && status.reason() == Reason::ExecutorTerminated;
        if !is_cleanup {
            return None;
        }

        let message = status.message();
        let message = &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)];
        Some(PendingCleanup {
            message: message.replace(char::is_control, " "),
            has_succeeded: status.termination.is_some_and(|end| end.exit_code == Some(0)),
        })
    }
}
