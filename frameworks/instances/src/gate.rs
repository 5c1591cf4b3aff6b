//! The rules that every stop must pass.
//!
//! A stop has two steps. The scheduler calls `check_stop` before it stores the stop, or takes the
//! task out of routing. It then calls `kill`, and the engine checks the gate again before each
//! KILL, because a hold can begin at any time. A refused kill continues when the hold ends. A new
//! rule for stops belongs here.

use crate::Hold;

/// The reason for a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Another task is to take the task's place.
    Replace(Replacement),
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

/// The state of an owner that wants to replace a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replacement {
    /// Number of healthy instances without the task.
    pub healthy: u32,
    pub min_healthy: u32,
    /// True if the next task was launched, or can start once this task has ended.
    pub has_place: bool,
}

/// The reason why a stop must wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The owner's records may be incomplete.
    Held,
    /// Too few healthy instances would remain.
    Capacity,
    /// Nothing could start in the task's place.
    NoPlace,
}

/// Decides whether a task may stop now. `hold` is the hold of the task's owner.
pub(crate) fn check(reason: Stop, hold: Option<&Hold>) -> Result<(), Wait> {
    // Every other reason follows from the records.
    if hold.is_some() && reason != Stop::Requested {
        return Err(Wait::Held);
    }

    let Stop::Replace(Replacement { healthy, min_healthy, has_place }) = reason else {
        return Ok(());
    };
    if healthy < min_healthy {
        return Err(Wait::Capacity);
    }
    if has_place { Ok(()) } else { Err(Wait::NoPlace) }
}
