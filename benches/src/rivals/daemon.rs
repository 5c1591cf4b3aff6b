//! Runs a rival in its own PID and mount namespaces, so that no process outlives the benchmark and
//! the machine's cgroups are out of reach.

use std::fs::{self, File};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tempfile::TempDir;

use super::system::TIMEOUT;
use crate::counters;

/// The shell script that runs as init of the daemon's PID namespace. It starts the daemon, and
/// exits when stdin closes, which also happens if the benchmark is killed. The kernel then kills
/// all other processes in the namespace.
const INIT: &str = r#"mount -t tmpfs none /sys/fs/cgroup; "$@" & read -r _"#;

const LOG: &str = "daemon.log";
const LOG_LINES: usize = 30;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub struct Daemon {
    unshare: Child,
    directory: TempDir,
}

impl Daemon {
    /// Creates a directory for a daemon's files.
    pub fn directory() -> Result<TempDir> {
        TempDir::with_prefix("mezzo-rival-").context("cannot create a temporary directory")
    }

    /// Starts `command` in `directory`. The daemon does not inherit the benchmark's environment.
    pub fn start(command: &Command, directory: TempDir) -> Result<Daemon> {
        let log = File::create(directory.path().join(LOG)).context("cannot create the log")?;
        let unshare = Command::new("unshare")
            .args(["--pid", "--fork", "--mount-proc", "sh", "-ec", INIT, "sh"])
            .arg(command.get_program())
            .args(command.get_args())
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
            .env("TMPDIR", directory.path())
            .envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))))
            .current_dir(directory.path())
            .stdin(Stdio::piped())
            .stdout(log.try_clone().context("cannot duplicate the log's descriptor")?)
            .stderr(log)
            .spawn();
        Ok(Daemon { unshare: unshare.context("cannot start unshare")?, directory })
    }

    /// Repeats `request` until it succeeds or the timeout expires.
    pub fn until_ready<T>(&self, request: impl Fn() -> Result<T>) -> Result<T> {
        let deadline = Instant::now() + TIMEOUT;
        let mut outcome = request();
        while outcome.is_err() && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
            outcome = request();
        }
        outcome.with_context(|| format!("logs: {}\nthe daemon did not become ready", self.logs()))
    }

    /// Returns the daemon's processes, provided that they stay in their working directory.
    pub fn processes(&self) -> Result<Vec<i32>> {
        let is_inside = |pid: &i32| {
            fs::read_link(format!("/proc/{pid}/cwd"))
                .is_ok_and(|path| path == self.directory.path())
        };
        Ok(counters::processes()?.filter(is_inside).collect())
    }

    /// Returns the last lines of the daemon's output.
    pub fn logs(&self) -> String {
        let log = fs::read_to_string(self.directory.path().join(LOG)).unwrap_or_default();
        let lines = Vec::from_iter(log.lines());
        lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        // `wait` first closes the daemon's stdin, which makes the init of its PID namespace exit.
        // `wait` returns when all processes in that namespace have ended.
        let _ = self.unshare.wait();
    }
}
