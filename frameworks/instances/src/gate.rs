//! The rules that every stop must pass.

use crate::Hold;

/// The reason for a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Another task is to take the task's place.
    Replace,
    /// The task is no longer needed.
    Retire,
    /// The task does not work.
    Failed,
    /// The task's machine is about to power off.
    Shutdown,
    /// A user has asked for the stop.
    Requested,
    /// The records say that the stop has passed the gate before.
    Decided,
}

/// The reason why a stop must wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The owner's records may be incomplete.
    Held,
}

/// Decides whether a task may stop now. `hold` is the hold of the task's owner.
pub(crate) fn check(reason: Stop, hold: Option<&Hold>) -> Result<(), Wait> {
    // Every other reason follows from the records.
    if hold.is_some() && reason != Stop::Requested {
        return Err(Wait::Held);
    }
    Ok(())
}
