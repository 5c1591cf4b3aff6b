//! Starts a process in the namespaces of another process.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use nix::sched::CloneFlags;

use crate::fork::{KeptFds, Parent, check_threads, copy_process};

/// The namespaces to enter. Entering a namespace that the caller already shares with the target has no effect.
const NAMESPACES: libc::c_int = libc::CLONE_NEWNS
    | libc::CLONE_NEWPID
    | libc::CLONE_NEWIPC
    | libc::CLONE_NEWUTS
    | libc::CLONE_NEWNET
    | libc::CLONE_NEWCGROUP;

/// Starts a process in the namespaces of the process `pidfd`. The new process runs `child` and exits with its result.
///
/// This function also moves the caller into those namespaces, except for the PID namespace, and changes the caller's
/// working directory to `/`. Therefore call it only from a temporary forked process that exits afterwards.
///
/// The new process is a child of the caller's parent. The returned pid is valid in that parent's PID namespace.
pub fn fork_into_namespaces(pidfd: BorrowedFd<'_>, child: impl FnOnce() -> i32) -> io::Result<i32> {
    // Count the threads before `setns`. Afterwards `/proc` is the container's, which does not show this process.
    check_threads()?;
    // SAFETY: takes no pointers. This process has one thread (checked), as mount namespaces demand.
    if unsafe { libc::setns(pidfd.as_raw_fd(), NAMESPACES) } != 0 {
        return Err(io::Error::last_os_error());
    }
    copy_process(Parent::CallersParent, CloneFlags::empty(), KeptFds::all(), child)
}
