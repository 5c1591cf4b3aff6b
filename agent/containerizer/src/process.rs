//! The first process of a container. The agent is not its parent and cannot call wait(2) for it, so
//! the agent watches it through a pidfd.

use std::fs::{self, File};
use std::future;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use mezzo_agent_container::{CommandExit, Namespaces};
use mezzo_agent_launcher::{KILL_REQUEST, LastOutput, read_exit_file};
use mezzo_agent_sys::{PidFd, is_rootless};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, sleep_until};

use crate::cgroups::{ContainerCgroup, watch_descriptor};

/// Process name of a container's init.
const INIT_NAME: &str = "mezzo-init";
/// Pause after a process could not be opened.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Identifies a process uniquely within one boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process {
    pub pid: i32,
    /// Start time of the process (field 22 of `/proc/PID/stat`), which distinguishes it from a
    /// later process with the same pid.
    pub start_time_ticks: u64,
}

impl Process {
    /// Returns the namespaces that the process does not share with the agent. All fields of the
    /// result are `false` if the process has ended.
    pub(crate) fn namespaces(self) -> Namespaces {
        static OF_AGENT: LazyLock<[(&str, Option<PathBuf>); 4]> = LazyLock::new(|| {
            ["pid", "mnt", "ipc", "uts"]
                .map(|name| (name, fs::read_link(format!("/proc/self/ns/{name}")).ok()))
        });

        let [pid, mount, ipc, uts] = OF_AGENT.each_ref().map(|(name, agent)| {
            let process = fs::read_link(format!("/proc/{}/ns/{name}", self.pid)).ok();
            agent.as_ref().zip(process).is_some_and(|(agent, process)| *agent != process)
        });
        Namespaces { pid, mount, ipc, uts }
    }

    /// Opens a pidfd. Returns `None` if the process has ended, even if it is still a zombie.
    pub fn open(self) -> io::Result<Option<PidFd>> {
        let Some(pidfd) = PidFd::open_started(self.pid, self.start_time_ticks)? else {
            return Ok(None);
        };
        Ok((!pidfd.wait(Some(Duration::ZERO))?).then_some(pidfd))
    }

    /// Returns false only if the process is known to have ended.
    pub(crate) fn may_be_running(self) -> bool {
        !matches!(self.open(), Ok(None))
    }

    /// Opens a namespace of the process, such as `net`.
    pub(crate) fn open_namespace(self, name: &str) -> io::Result<OwnedFd> {
        self.open_proc_file(&format!("ns/{name}"), File::options().read(true)).map(OwnedFd::from)
    }

    /// Opens a file in the directory `/proc/PID`. Fails if the process has ended.
    pub(crate) fn open_proc_file(self, path: &str, options: &fs::OpenOptions) -> io::Result<File> {
        let file = options.open(format!("/proc/{}/{path}", self.pid));
        // Check afterwards, because the pid may have been reused.
        self.open()?
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the container has ended"))
            .and(file)
    }

    /// Finds the init of a container whose launcher died during the launch. Returns `None` if the
    /// init does not exist, or not yet.
    pub(crate) fn find_init(cgroup: &ContainerCgroup) -> Option<Self> {
        let pids = cgroup.pids().unwrap_or_default();
        let inits = pids.into_iter().filter(|pid| {
            let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
            name.trim_end() == INIT_NAME
        });

        // Take the oldest process named `mezzo-init`. A task can give its own processes that name,
        // but they all start later than the real init. A task cannot rename the real init.
        inits
            .filter_map(|pid| {
                let start_time_ticks = mezzo_agent_sys::start_time(pid).ok()?;
                Some(Process { pid, start_time_ticks })
            })
            .min_by_key(|process| (process.start_time_ticks, process.pid))
    }

    /// Opens the command's output pipes and log files. Returns `None` if the process has ended.
    ///
    /// May block until the task is killed: opening a pipe needs the pipe's kernel lock, which a
    /// task can hold indefinitely with splice(2).
    pub(crate) fn last_output(self) -> io::Result<Option<LastOutput>> {
        let output = LastOutput::of(self.pid);
        // The files were opened by pid, so check afterwards that the process still runs. Otherwise
        // the pid may have been reused, and the files may belong to another process.
        Ok(self.open()?.map(|_| output))
    }

    /// Sends a signal, which the container's init forwards to the command. Does nothing if the
    /// process has ended.
    pub(crate) fn signal(self, signal: i32) -> io::Result<()> {
        let Some(pidfd) = self.open()? else { return Ok(()) };
        let signal =
            if signal == nix::libc::SIGKILL && is_rootless() { KILL_REQUEST } else { signal };
        match pidfd.signal(signal) {
            Err(e) if e.raw_os_error() != Some(nix::libc::ESRCH) => Err(e),
            _ => Ok(()),
        }
    }
}

/// An optional pidfd watch on a process that is not a child of the agent.
#[derive(Debug)]
pub(crate) enum ExitWatch {
    /// A watch that never fires.
    None,
    Open(AsyncFd<File>),
    /// The process could not be opened, for example for lack of file descriptors. It counts as
    /// running, because a reported exit would have its container killed.
    Unopened {
        process: Process,
        retry_at: Instant,
    },
}

impl ExitWatch {
    /// Starts watching `process`. Returns `None` if the process has already ended.
    pub(crate) fn start(process: Process) -> Option<Self> {
        Self::open(process).unwrap_or_else(|error| {
            tracing::warn!(%error, "could not watch for the exit of a container; retrying");
            Some(ExitWatch::Unopened { process, retry_at: Instant::now() + RETRY_INTERVAL })
        })
    }

    fn open(process: Process) -> io::Result<Option<Self>> {
        let Some(pidfd) = process.open()? else { return Ok(None) };
        let watch = watch_descriptor(OwnedFd::from(pidfd), Interest::READABLE)?;
        Ok(Some(ExitWatch::Open(watch)))
    }

    /// Waits until the process has ended. Cancel-safe.
    pub(crate) async fn wait_for_exit(&mut self) {
        while let ExitWatch::Unopened { process, retry_at } = *self {
            sleep_until(retry_at).await;
            let Some(watch) = ExitWatch::start(process) else { return };
            *self = watch;
        }

        match self {
            // A pidfd becomes readable when the process ends, and stays readable. An error from
            // tokio is ignored and also ends the wait.
            ExitWatch::Open(process) => drop(process.readable().await),
            _ => future::pending().await,
        }
    }
}

/// Reads the file in which the container's init records the command's exit status. Returns
/// [`CommandExit::Unknown`] if the file has no status.
pub(crate) fn recorded_exit(exit_file: &Path) -> CommandExit {
    match File::open(exit_file).and_then(|file| read_exit_file(&file)) {
        Ok(Some(status)) => CommandExit::Status(status),
        Ok(None) => CommandExit::Unknown,
        Err(e) => {
            if e.kind() != io::ErrorKind::NotFound {
                tracing::warn!(
                    path = %exit_file.display(), error = %e,
                    "could not read the exit status file of a container"
                );
            }
            CommandExit::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn process_that_cannot_be_opened_counts_as_running() {
        let process = Process { pid: -1, start_time_ticks: 0 };
        assert!(process.open().is_err());
        assert!(process.may_be_running());

        let mut watch = ExitWatch::start(process).unwrap();
        assert!(watch.wait_for_exit().now_or_never().is_none());
    }

    #[tokio::test]
    async fn retried_watch_notices_the_exit() {
        let ended = Process { pid: 1, start_time_ticks: u64::MAX };
        assert!(!ended.may_be_running());

        let mut watch = ExitWatch::Unopened { process: ended, retry_at: Instant::now() };
        let waited = tokio::time::timeout(Duration::from_secs(60), watch.wait_for_exit()).await;
        assert!(waited.is_ok());
    }
}
