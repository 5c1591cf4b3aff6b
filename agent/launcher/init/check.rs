//! Supervises the command of a check or of `mezzo exec`: reports its exit status and kills its
//! descendants.
//!
//! All descendants are killed when the command exits, or when the agent's end of the status socket
//! closes. That end closes when the check times out or the agent dies. This process is a subreaper,
//! so every descendant eventually appears in its list of children.

use crate::input::Input;
use crate::output::Output;
use crate::processes::kill_descendants;
use crate::protocol::{KIND_ENDED, STATUS_FD, record};
use crate::syscall;

/// Copies the command's output until the command exits or the agent closes the status socket. Then
/// kills all remaining descendants and exits.
pub fn supervise(command: i32, signals: i32, mut input: Input, mut output: Output) -> ! {
    'command: loop {
        let agent_closed = output.copy_until(&mut input, signals, STATUS_FD);
        while syscall::pending_signal() > 0 {}
        while let Some((pid, status)) = syscall::reap() {
            if pid == command {
                output.copy_rest();
                // Report the command's status before killing its descendants, because that may take
                // a long time.
                syscall::write(STATUS_FD, &record(KIND_ENDED, 0, 0, output.final_status(status)));
                break 'command;
            }
        }
        if agent_closed {
            break;
        }
    }

    kill_descendants(command);
    syscall::exit(0)
}
