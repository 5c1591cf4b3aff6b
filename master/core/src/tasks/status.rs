//! Task status updates that the master generates, as opposed to those that it forwards from agents.
//!
//! These updates carry no `uuid`, so they are neither acknowledged nor retried, as in Mesos 1.11.

use mezzo_proto::v1;
use mezzo_proto::v1::task_status::{Reason, Source};
use mezzo_proto::v1::{TaskState, TaskStatus};
use mezzo_types::{AgentId, Now, TaskId, essential_status};

use crate::size::shortened;

/// Creates a master-generated status for `task`.
pub(crate) fn from_master(
    now: Now,
    task: &TaskId,
    agent: Option<&AgentId>,
    state: TaskState,
    reason: Option<Reason>,
    message: impl AsRef<str>,
) -> TaskStatus {
    TaskStatus {
        task_id: task.into(),
        state: state as i32,
        message: Some(shortened(message.as_ref())),
        source: Some(Source::Master as i32),
        reason: reason.map(|r| r as i32),
        agent_id: agent.map(Into::into),
        timestamp: Some(unix_seconds(now)),
        ..TaskStatus::default()
    }
}

/// Returns the wall-clock time in Mesos' format: seconds since the epoch, as a double.
pub(crate) fn unix_seconds(now: Now) -> f64 {
    now.unix_ns as f64 / 1e9
}

/// Converts nanoseconds since the epoch to a `TimeInfo`.
pub(crate) fn time_info(unix_ns: i64) -> v1::TimeInfo {
    v1::TimeInfo { nanoseconds: unix_ns }
}

/// Returns the state in which a lost task is reported: `precise_state` to a PARTITION_AWARE
/// framework, otherwise TASK_LOST.
pub(crate) fn lost_or(partition_aware: bool, precise_state: TaskState) -> TaskState {
    if partition_aware { precise_state } else { TaskState::TaskLost }
}

/// Maximum size of a status that the master stores in full, for the API view (the copy of the state
/// that serves reads) and for frameworks that resubscribe. The stored copy of a larger status is
/// truncated. It keeps the state, the reason and the start of the message; the framework still gets
/// the full update.
pub const STATUS_BYTES_MAX: usize = 16 << 10;

/// Truncates a large status to its essential fields and the start of its message.
pub fn truncated_status(status: &v1::TaskStatus) -> v1::TaskStatus {
    let message = status.message.as_ref();
    v1::TaskStatus {
        message: message.map(|message| message.chars().take(STATUS_BYTES_MAX / 4).collect()),
        ..essential_status(status)
    }
}
