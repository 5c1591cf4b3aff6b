//! Exit statuses and limit violations of containers.

use mezzo_proto::storage::v1::LimitationRecord;
use mezzo_proto::v1;
use mezzo_proto::v1::task_status::Reason;

/// The way in which a container's command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandExit {
    /// The status as wait(2) returns it.
    Status(i32),
    /// The exit status is unknown, because the container's init was killed before it could record
    /// the status.
    Unknown,
}

impl CommandExit {
    /// Determines how a container's command ended, from a wait status.
    ///
    /// If `recorded` is true, `status` is the command's own status, which the container's init
    /// process saved in a file. Otherwise `status` is the status of init itself. If a signal killed
    /// init, the command counts as killed by that signal too. Any other status of init says nothing
    /// about the command, and yields `Unknown`.
    pub fn from_wait_status(status: i32, recorded: bool) -> CommandExit {
        let signal = status & 0x7f;
        let was_killed = signal != 0 && signal != 0x7f;
        if recorded || was_killed { CommandExit::Status(status) } else { CommandExit::Unknown }
    }
}

/// A resource limit that the container exceeded, which ends the container.
#[derive(Clone, Debug, PartialEq)]
pub struct Limitation {
    pub reason: Reason,
    /// Description with the limit and the usage.
    pub message: String,
    /// Resources whose limit was reached, with the amounts used.
    pub resources: Vec<v1::Resource>,
    /// The memory limit, if the container ran out of memory and had a limit. Not stored, because it
    /// only serves a hint.
    pub memory_limit_bytes: Option<u64>,
}

impl From<Limitation> for LimitationRecord {
    fn from(Limitation { reason, message, resources, .. }: Limitation) -> Self {
        LimitationRecord { reason: reason.into(), message, resources }
    }
}

impl From<LimitationRecord> for Limitation {
    fn from(record: LimitationRecord) -> Self {
        Limitation {
            reason: record.reason(),
            message: record.message,
            resources: record.resources,
            memory_limit_bytes: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_code_of_init_is_not_taken_for_that_of_the_command() {
        assert_eq!(CommandExit::from_wait_status(0, true), CommandExit::Status(0));
        assert_eq!(CommandExit::from_wait_status(768, true), CommandExit::Status(768));
        assert_eq!(CommandExit::from_wait_status(9, false), CommandExit::Status(9));
        assert_eq!(CommandExit::from_wait_status(256, false), CommandExit::Unknown);
    }
}
