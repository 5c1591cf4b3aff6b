//! A second pid namespace, in which the command is process 1 and cannot see or signal `mezzo-init`.
//!
//! Init remains process 1 of the outer namespace, so killing init still ends the whole container.
//!
//! A debug container uses the same steps to start its command in the pid namespace of a task. Its
//! init stays outside, so the task never sees the container's setup.
//!
//! Only a privileged process inside the nested namespace can mount its `/proc`. But the first
//! process there must be init's child, which has no privileges. So a helper stays root until that
//! child exists, and then enters the container like a check. The child executes the command only
//! after the helper has exited.

use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;

use mezzo_agent_container::ProcessSpec;
use mezzo_agent_sys::{KeptFds, Parent, PidFd, fork, fork_into_namespaces};
use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{getpid, write};

use crate::child::{errno_of, report};
use crate::failure::{Failure, Step};
use crate::file_systems::mount_proc;

/// Starts the helper, and makes the next child of this process the first process of a new pid
/// namespace, or a process of the `existing` namespace. Returns the socket for
/// [`PROC_FD`](crate::protocol::PROC_FD). The helper reports a failure to `status`.
///
/// Call it before leaving the host's mount namespace, because the helper needs the host's `/proc`.
pub(crate) fn create(
    spec: &ProcessSpec,
    existing: Option<&OwnedFd>,
    status: BorrowedFd<'_>,
) -> io::Result<OwnedFd> {
    let init = PidFd::open(getpid().as_raw())?;
    let (init_end, helper_end) = UnixStream::pair()?;

    let fail = |failure| {
        report(status, failure);
        255
    };
    let mount =
        || mount_proc(spec).map_or_else(fail, |()| write(&helper_end, &[0]).map_or(255, |_| 0));
    let helper = || {
        if (&helper_end).read_exact(&mut [0]).is_err() {
            // The launch has failed at another step, which reports the cause.
            return 255;
        }
        match fork_into_namespaces(init.as_fd(), mount) {
            Ok(_) => 0,
            Err(error) => fail(Failure::new(Step::Proc, errno_of(&error))),
        }
    };

    let keep = KeptFds::only(&[init.as_fd(), helper_end.as_fd(), status]);
    fork(Parent::Caller, CloneFlags::empty(), keep, helper)?;

    match existing {
        Some(namespace) => setns(namespace, CloneFlags::CLONE_NEWPID)?,
        None => unshare(CloneFlags::CLONE_NEWPID)?,
    }
    Ok(init_end.into())
}
