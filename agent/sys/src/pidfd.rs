//! Process handles that are safe against pid reuse.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::descriptor::owned_fd;
use crate::process::start_time;

/// A descriptor of a process, child or not. It becomes readable (poll, epoll) when the process
/// ends.
#[derive(Debug)]
pub struct PidFd(OwnedFd);

impl PidFd {
    /// Opens the process that currently has this pid. Fails with `ESRCH` if it does not exist.
    pub fn open(pid: i32) -> io::Result<PidFd> {
        // SAFETY: takes no pointers.
        let number = unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) };
        // SAFETY: pidfd_open has just created this descriptor (close-on-exec), so it has no other
        // owner.
        let opened = unsafe { owned_fd(number) };

        // A thread of another process may have taken the number. Kernels differ in their error.
        opened.map(PidFd).map_err(|error| match error.raw_os_error() {
            Some(libc::ENOENT | libc::EINVAL) if pid > 0 => {
                io::Error::from_raw_os_error(libc::ESRCH)
            }
            _ => error,
        })
    }

    /// Opens the process with this pid and start time. Returns `None` if there is no such process.
    /// A process that has exited but has not been reaped (a zombie) can still be opened.
    pub fn open_started(pid: i32, start_time_ticks: u64) -> io::Result<Option<PidFd>> {
        let pidfd = match PidFd::open(pid) {
            Err(error) if error.raw_os_error() == Some(libc::ESRCH) => return Ok(None),
            other => other?,
        };
        // Read the start time after opening: if the pid was reused at any point, the time differs.
        match start_time(pid) {
            Ok(ticks) if ticks == start_time_ticks => Ok(Some(pidfd)),
            Ok(_) => Ok(None),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Sends a signal; `ESRCH` when the process has ended and been reaped.
    pub fn signal(&self, signal: i32) -> io::Result<()> {
        // SAFETY: the only pointer, siginfo, is null.
        let result = unsafe {
            libc::syscall(
                libc::SYS_pidfd_send_signal,
                self.0.as_raw_fd(),
                signal,
                std::ptr::null::<libc::siginfo_t>(),
                0,
            )
        };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    /// Duplicates a descriptor of the process. Needs the right to trace the process.
    pub fn copy_descriptor(&self, number: RawFd) -> io::Result<OwnedFd> {
        // SAFETY: takes no pointers.
        let copy = unsafe { libc::syscall(libc::SYS_pidfd_getfd, self.0.as_raw_fd(), number, 0) };
        // SAFETY: pidfd_getfd has just created this descriptor (close-on-exec), so it has no other
        // owner.
        unsafe { owned_fd(copy) }
    }

    /// Waits up to `timeout` (`None`: forever) for the process to exit, and returns whether it has.
    pub fn wait(&self, timeout: Option<std::time::Duration>) -> io::Result<bool> {
        let deadline = timeout.map(|timeout| std::time::Instant::now() + timeout);
        loop {
            let remaining = match deadline {
                None => PollTimeout::NONE,
                Some(deadline) => {
                    let time_left = deadline.saturating_duration_since(std::time::Instant::now());
                    PollTimeout::try_from(time_left).unwrap_or(PollTimeout::MAX)
                }
            };
            match poll(&mut [PollFd::new(self.as_fd(), PollFlags::POLLIN)], remaining) {
                Ok(0) if deadline.is_some_and(|d| d > std::time::Instant::now()) => {}
                Ok(ready) => return Ok(ready > 0),
                Err(nix::errno::Errno::EINTR) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
    }
}

impl AsFd for PidFd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl AsRawFd for PidFd {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

impl From<PidFd> for OwnedFd {
    fn from(pidfd: PidFd) -> OwnedFd {
        pidfd.0
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Duration;

    use super::*;

    #[test]
    fn pid_that_a_thread_has_taken_counts_as_ended() {
        let thread = std::thread::spawn(|| PidFd::open_started(nix::unistd::gettid().as_raw(), 0));

        assert!(thread.join().expect("join").expect("open").is_none());
    }

    #[test]
    fn waits_signals_and_checks_start_time() {
        let mut child = Command::new("sleep").arg("1000").spawn().expect("sleep");
        let pid = i32::try_from(child.id()).expect("pid");
        let ticks = start_time(pid).expect("start time");

        let pidfd =
            PidFd::open_started(pid, ticks).expect("open").expect("the process should be running");
        assert!(PidFd::open_started(pid, ticks + 1).expect("open").is_none());
        assert!(!pidfd.wait(Some(Duration::ZERO)).expect("poll"));

        pidfd.signal(libc::SIGKILL).expect("signal");
        assert!(pidfd.wait(None).expect("poll"));

        child.wait().expect("reap");
        assert!(PidFd::open_started(pid, ticks).expect("open").is_none());
        let error = pidfd.signal(libc::SIGKILL).expect_err("gone");
        assert_eq!(error.raw_os_error(), Some(libc::ESRCH));
    }
}
