//! Runs the daemons as child processes, with the restart rules of their systemd units.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use super::config_dir::ConfigDir;
use super::daemon::Daemon;
use super::environment::CLIENT_VARIABLES;
use crate::daemon::SUPERVISOR_VARIABLE;
use crate::output::failure::{Failure, warn};

const RESTART_DELAY: Duration = Duration::from_secs(1);
/// Exit code for invalid flags, which a restart cannot fix.
const USAGE_ERROR: i32 = 2;

/// The parent of this machine's daemons.
#[derive(Default)]
pub(super) struct Supervisor {
    daemons: JoinSet<Result<(), Failure>>,
    stop: watch::Sender<()>,
}

impl Supervisor {
    /// Starts a daemon, and waits until it is ready.
    pub(super) async fn start(
        &mut self,
        config: &ConfigDir,
        daemon: Daemon,
    ) -> Result<(), Failure> {
        let failed = move |error: io::Error| {
            Failure::from_error(format!("could not run the {daemon}"), &error)
        };
        let mut command = Command::new(std::env::current_exe().map_err(failed)?);
        for variable in CLIENT_VARIABLES {
            command.env_remove(variable);
        }
        command.arg(daemon.command()).envs(config.settings(daemon)?);
        command.env(SUPERVISOR_VARIABLE, std::process::id().to_string());
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let (ready, is_ready) = oneshot::channel();
        let process = Process { daemon, command, ready: Some(ready), stop: self.stop.subscribe() };
        self.daemons.spawn(async move {
            match process.keep_running().await.map_err(failed)? {
                status if status.success() => Ok(()),
                status => Err(Failure::new(format!("the {daemon} failed with {status}"))
                    .hint("its log above has the reason; fix it, and repeat this command")),
            }
        });
        if is_ready.await.is_err() {
            self.wait().await?;
            return Err(Failure::new(format!("the {daemon} stopped before it was ready")));
        }
        Ok(())
    }

    /// Waits until a daemon has ended permanently.
    pub(super) async fn wait(&mut self) -> Result<(), Failure> {
        let ended = self.daemons.join_next().await.transpose();
        ended.map_err(|panic| Failure::of(&panic))?.unwrap_or(Ok(()))
    }

    /// Stops all daemons, and waits for them.
    pub(super) async fn stop(mut self) {
        drop(self.stop);
        while self.daemons.join_next().await.is_some() {}
    }
}

struct Process {
    daemon: Daemon,
    command: Command,
    /// `None` once the daemon has been ready.
    ready: Option<oneshot::Sender<()>>,
    /// Closed when the daemon must stop.
    stop: watch::Receiver<()>,
}

impl Process {
    /// Restarts the daemon after failures, unless it has never been ready. Returns its last exit status.
    async fn keep_running(mut self) -> io::Result<ExitStatus> {
        loop {
            let status = self.run_once().await?;
            let is_final = status.success() || status.code() == Some(USAGE_ERROR);
            if is_final || self.ready.is_some() {
                return Ok(status);
            }
            if tokio::time::timeout(RESTART_DELAY, self.stop.changed()).await.is_ok() {
                return Ok(status);
            }
            warn(&format!("the {} failed with {status}; restarting it", self.daemon));
        }
    }

    async fn run_once(&mut self) -> io::Result<ExitStatus> {
        let mut hangups = signal(SignalKind::hangup())?;
        let mut child = self.command.spawn()?;
        let stdout = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut lines = BufReader::new(stdout).lines();
        loop {
            // All arms are cancel-safe.
            tokio::select! {
                status = child.wait() => return status,
                // A daemon prints nothing but its `ready` line.
                Ok(Some(_)) = lines.next_line() => {
                    let _ = self.ready.take().map(|ready| ready.send(()));
                }
                _ = hangups.recv() => send(&child, Signal::SIGHUP),
                _ = self.stop.changed() => {
                    send(&child, Signal::SIGTERM);
                    return child.wait().await;
                }
            }
        }
    }
}

fn send(child: &Child, signal: Signal) {
    if let Some(pid) = child.id().and_then(|pid| i32::try_from(pid).ok()) {
        // The child may have exited.
        let _ = kill(Pid::from_raw(pid), signal);
    }
}
