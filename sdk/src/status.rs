//! Reading the status of a task.

use crate::v1::task_status::Reason;
use crate::v1::{TaskState, TaskStatus};

/// Returns Mesos' name of a task state, or `TASK_UNKNOWN` if the number is not a known state.
pub fn state_name(number: i32) -> &'static str {
    TaskState::try_from(number).unwrap_or(TaskState::TaskUnknown).as_str_name()
}

/// Returns whether the task had to make room for another task, because it was revocable or its role
/// is preemptible.
pub fn was_evicted(status: &TaskStatus) -> bool {
    status.reason() == Reason::ContainerPreempted
}

/// The exit status of a task's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessExit {
    /// The process exited with this code.
    Exited(u8),
    /// The process was killed by this signal.
    Signaled(u8),
}

impl ProcessExit {
    /// Reads the exit status from a task status. Returns `None` if the process is still running,
    /// never started, or ended with an unknown status.
    pub fn of(status: &TaskStatus) -> Option<ProcessExit> {
        let termination = status.termination.as_ref()?;
        if let Some(signal) = termination.signal.filter(|signal| *signal != 0) {
            return u8::try_from(signal).ok().map(ProcessExit::Signaled);
        }
        termination.exit_code.and_then(|code| u8::try_from(code).ok()).map(ProcessExit::Exited)
    }

    /// Returns the exit code that a shell would report: the process's own code, or 128 plus the
    /// signal number.
    pub fn shell_code(self) -> u8 {
        match self {
            ProcessExit::Exited(code) => code,
            ProcessExit::Signaled(signal) => signal.saturating_add(128),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::task_status::Termination;

    fn process_exit(exit_code: Option<i32>, signal: Option<i32>) -> Option<ProcessExit> {
        let termination = Some(Termination { exit_code, signal, ..Default::default() });
        ProcessExit::of(&TaskStatus { termination, ..Default::default() })
    }

    #[test]
    fn endings_are_read_from_the_termination_only() {
        assert_eq!(ProcessExit::of(&TaskStatus::default()), None);
        assert_eq!(process_exit(Some(3), None), Some(ProcessExit::Exited(3)));
        assert_eq!(process_exit(Some(0), Some(9)), Some(ProcessExit::Signaled(9)));
        assert_eq!(process_exit(Some(1), Some(0)), Some(ProcessExit::Exited(1)));
        assert_eq!(process_exit(Some(256), None), None, "no exit code is that large");
    }

    #[test]
    fn shell_codes() {
        assert_eq!(ProcessExit::Exited(255).shell_code(), 255);
        assert_eq!(ProcessExit::Signaled(15).shell_code(), 143);
    }
}
