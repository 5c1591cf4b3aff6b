//! Supervises the command of a check: reports its exit status and kills its descendants.
//!
//! The agent holds the other end of the status socket, which closes on a timeout or when the agent dies. Then, or when
//! the command exits, all descendants are killed. This process is a subreaper, so every descendant eventually appears
//! in its list of children.

use core::mem::MaybeUninit;

use crate::output::Output;
use crate::processes::number;
use crate::protocol::{KIND_ENDED, STATUS_FD, record};
use crate::syscall;

const SIGKILL: i32 = 9;

/// Size of the buffer for the list of this process's children. Children whose pids do not fit are killed after the list
/// has been read again.
const LIST_SIZE: usize = 1024;

/// Supervises the command, and exits when it and all its descendants are gone.
pub fn supervise(command: i32, signals: i32, mut output: Output) -> ! {
    loop {
        let unwanted = output.copy_until(signals, STATUS_FD);
        while syscall::pending_signal() > 0 {}
        while let Some((pid, status)) = syscall::reap() {
            if pid == command {
                output.copy_rest();
                // Report first: killing the descendants may take a long time.
                syscall::write(STATUS_FD, &record(KIND_ENDED, 0, 0, status));
                end(command);
            }
        }
        if unwanted {
            break;
        }
    }
    end(command)
}

/// Kills all descendants. Parents go first, so that they cannot fork again.
fn end(command: i32) -> ! {
    loop {
        // The buffer stays uninitialized, because zeroing it would need `memset`, and this program has no libc.
        let mut list = MaybeUninit::<[u8; LIST_SIZE]>::uninit();
        let Some(list) = syscall::read_file(c"/proc/thread-self/children", &mut list) else {
            // The kernel was built without CONFIG_PROC_CHILDREN.
            syscall::signal_group(command, SIGKILL);
            syscall::exit(0);
        };
        let mut found = false;
        // Ignore the text after the last space: a full buffer may have cut off the last pid. The next iteration of the
        // loop reads the list again.
        let complete = list.rsplitn(2, |&byte| byte == b' ').nth(1).unwrap_or_default();
        for text in complete.split(|&byte| byte == b' ') {
            if let Some(pid) = number(text) {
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
