//! The meaning of a task's status for the engine.

use mezzo_proto::v1::TaskState;
use mezzo_types::is_terminal;

/// The relation of a reported task to the scheduler's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskRelation {
    /// The records have the task.
    Recorded,
    /// The task may be newer than the records, or its record is unreadable. It keeps running, and
    /// holds its owner.
    Stray,
    /// The records show that no instance needs the task, so it is killed.
    Obsolete,
}

/// Returns whether no further status of a task is expected.
pub fn has_ended(state: TaskState) -> bool {
    is_terminal(state) || state == TaskState::TaskUnknown
}
