//! Supervises the command of a check or of `mezzo exec`: reports its exit status and kills its descendants.
//!
//! All descendants are killed when the command exits, or when the agent's end of the status socket closes. That end
//! closes when the check times out or the agent dies. This process is a subreaper, so every descendant eventually
//! appears in its list of children.

use core::mem::MaybeUninit;

use crate::input::Input;
use crate::output::Output;
use crate::processes::parse_pid;
use crate::protocol::{KIND_ENDED, STATUS_FD, record};
use crate::syscall;

const SIGKILL: i32 = 9;

/// Size of the buffer for the list of this process's children. Children whose pids do not fit are killed after the list
/// has been read again.
const LIST_SIZE: usize = 1024;

/// Copies the command's output until the command exits or the agent closes the status socket. Then kills all remaining
/// descendants and exits.
pub fn supervise(command: i32, signals: i32, mut input: Input, mut output: Output) -> ! {
    loop {
        let agent_closed = output.copy_until(&mut input, signals, STATUS_FD);
        while syscall::pending_signal() > 0 {}
        while let Some((pid, status)) = syscall::reap() {
            if pid == command {
                output.copy_rest();
                // Report the command's status before killing its descendants, because that may take a long time.
                syscall::write(STATUS_FD, &record(KIND_ENDED, 0, 0, status));
                kill_descendants_and_exit(command);
            }
        }
        if agent_closed {
            break;
        }
    }
    kill_descendants_and_exit(command)
}

/// Kills all descendants and exits. Works down the process tree one generation at a time, so that no surviving parent
/// can replace a killed child.
fn kill_descendants_and_exit(command: i32) -> ! {
    loop {
        // The buffer stays uninitialized, because zeroing it would need `memset`, and this program has no libc.
        let mut list = MaybeUninit::<[u8; LIST_SIZE]>::uninit();
        let Some(list) = syscall::read_file(c"/proc/thread-self/children", &mut list) else {
            // The list of children is unavailable if the kernel was built without CONFIG_PROC_CHILDREN. Fall back to
            // killing the command's process group.
            syscall::signal_group(command, SIGKILL);
            syscall::exit(0);
        };
        let mut found = false;
        // Ignore the text after the last space: a full buffer may have cut off the last pid. The next iteration of the
        // loop reads the list again.
        let complete = list.rsplitn(2, |&byte| byte == b' ').nth(1).unwrap_or_default();
        for text in complete.split(|&byte| byte == b' ') {
            if let Some(pid) = parse_pid(text) {
                found = true;
                syscall::kill(pid, SIGKILL);
            }
        }
        if !found || !syscall::wait_for_child() {
            syscall::exit(0);
        }
        while syscall::reap().is_some() {}
    }
}
