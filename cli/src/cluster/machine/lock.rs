//! The lock that keeps concurrent commands out of `/etc/mezzo`.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

const WHOLE_FILE: libc::flock = libc::flock {
    l_type: libc::F_WRLCK as libc::c_short,
    l_whence: libc::SEEK_SET as libc::c_short,
    l_start: 0,
    l_len: 0,
    l_pid: 0,
};

/// Each command holds a BSD lock on the file. A *supervisor*, which runs the daemons with
/// `--foreground`, also holds a POSIX lock. The kernel reports the pid of that lock's holder, which
/// unlike a pid file is never stale.
pub(super) struct Lock(File);

impl Lock {
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(directory.join(".lock"))
            .map(Self)
    }

    pub(super) fn try_acquire(&self) -> Result<(), TryLockError> {
        self.0.try_lock()
    }

    pub(super) fn become_supervisor(&self) -> io::Result<()> {
        fcntl(&self.0, FcntlArg::F_SETLK(&WHOLE_FILE))?;
        Ok(())
    }

    /// Returns the supervisor, unless it is outside of this pid namespace.
    pub(super) fn supervisor(&self) -> Option<Pid> {
        let mut holder = WHOLE_FILE;
        fcntl(&self.0, FcntlArg::F_GETLK(&mut holder)).ok()?;
        (holder.l_pid > 0).then_some(Pid::from_raw(holder.l_pid))
    }

    /// Stops the supervisor, if any, and waits for the lock.
    pub(super) fn take_over(&self) -> io::Result<()> {
        match self.supervisor().map(|pid| kill(pid, Signal::SIGTERM)) {
            None | Some(Ok(()) | Err(Errno::ESRCH)) => self.0.lock(),
            Some(Err(errno)) => Err(errno.into()),
        }
    }
}
