//! Starts a process in the namespaces of another process.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::PathBuf;

use nix::errno::Errno;
use nix::sched::{CloneFlags, setns};

use crate::fork::{KeptFds, Parent, check_threads, copy_process};

/// The namespaces to enter. Entering a namespace that the caller already shares with the target has
/// no effect.
const NAMESPACES: libc::c_int = libc::CLONE_NEWNS
    | libc::CLONE_NEWIPC
    | libc::CLONE_NEWUTS
    | libc::CLONE_NEWNET
    | libc::CLONE_NEWCGROUP;

/// Starts a process in the namespaces of the process `pidfd`. The new process runs `child` and
/// exits with its result. Its PID namespace is the namespace in which the process `pidfd` creates
/// its children.
///
/// This function also moves the caller into those namespaces, except for the PID namespace, and
/// changes the caller's working directory to `/`. Therefore call it only from a temporary forked
/// process that exits afterwards.
///
/// The new process is a child of the caller's parent. The returned pid is valid in that parent's
/// PID namespace. A [rootless](crate::is_rootless) caller has no namespaces to enter.
pub fn fork_into_namespaces(pidfd: BorrowedFd<'_>, child: impl FnOnce() -> i32) -> io::Result<i32> {
    // Count the threads before `setns`. Afterwards `/proc` is the container's, which does not show
    // this process.
    check_threads()?;
    let fork = || {
        copy_process(Parent::CallersParent, CloneFlags::empty(), None, KeptFds::all(), |_| child())
    };
    if crate::is_rootless() {
        return fork();
    }

    // If the pid has been reused, this opens the wrong namespace, but `setns` with the pidfd then
    // fails.
    let pid_namespace = File::open(proc_directory(pidfd)?.join("ns/pid_for_children"));
    // SAFETY: takes no pointers. This process has one thread (checked), as mount namespaces demand.
    if unsafe { libc::setns(pidfd.as_raw_fd(), NAMESPACES) } != 0 {
        return Err(io::Error::last_os_error());
    }
    setns(pid_namespace?, CloneFlags::CLONE_NEWPID)?;

    fork()
}

/// Returns the directory in `/proc` of the process that `pidfd` refers to.
pub fn proc_directory(pidfd: BorrowedFd<'_>) -> io::Result<PathBuf> {
    let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", pidfd.as_raw_fd()))?;
    // For a process that has ended, the kernel shows the pid -1, which fails to parse and so
    // results in `ESRCH`.
    let pid = info.lines().find_map(|line| line.strip_prefix("Pid:")?.trim().parse::<u32>().ok());
    pid.map(|pid| PathBuf::from(format!("/proc/{pid}"))).ok_or_else(|| Errno::ESRCH.into())
}
