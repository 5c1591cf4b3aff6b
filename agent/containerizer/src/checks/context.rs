//! Restores the user, restrictions and environment with which to run a check command. This is
//! needed if the launcher has restarted since it started the container, or had no memory to keep
//! them.
//!
//! The user and the restrictions come from the file that the agent wrote at the launch. They must
//! not be derived from the container's processes or its sandbox, because a task can change both.
//!
//! The environment may contain secrets, so it is not in the file. It is read from the memory of
//! `mezzo-init`, the container's first process. To change that memory, a task needs
//! `CAP_SYS_PTRACE` in the host's user namespace, for two reasons. First, `mezzo-init` is not
//! dumpable. Second, root of a container's user namespace cannot read the executable of
//! `mezzo-init`, so the kernel assigns the memory to the host's user namespace (`would_dump` in
//! `fs/exec.c`). A task with this capability gains nothing by changing the variables: they are
//! passed only to programs that run with the task's own user and restrictions.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStringExt;

use mezzo_agent_launcher::{RunAs, read_context_file};
use mezzo_agent_sys::PidFd;

use super::{Target, process};

/// Maximum number of bytes that are read from a process's environment.
const ENVIRONMENT_MAX: u64 = 1024 * 1024;

/// Returns the user and the restrictions that the container was launched with.
pub(super) fn run_as(target: &Target) -> io::Result<RunAs> {
    let context = read_context_file(&target.context_file);
    context.map(RunAs::Context).map_err(|error| {
        io::Error::other(format!(
            "could not read the task's user and restrictions from {}: {error}; launch the task \
             again to resume its command checks",
            target.context_file.display()
        ))
    })
}

/// Returns the environment of the container's first process as `NAME=value`.
pub(super) fn environment(target: &Target, pidfd: &PidFd) -> io::Result<Vec<OsString>> {
    let (pid, _) = target.process;
    let mut bytes = Vec::new();
    process::read_if_alive(pidfd, || {
        File::open(format!("/proc/{pid}/environ"))?.take(ENVIRONMENT_MAX).read_to_end(&mut bytes)
    })?;
    let entries = bytes.split(|&byte| byte == 0);
    // The launcher rejects entries that are not `NAME=value`.
    let valid = entries.filter(|entry| entry.iter().skip(1).any(|&byte| byte == b'='));
    Ok(valid.map(|entry| OsString::from_vec(entry.to_vec())).collect())
}
