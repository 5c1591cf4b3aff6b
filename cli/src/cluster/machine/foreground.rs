//! Runs the daemons as child processes, with the restart rules of their systemd units.
//!
//! - `router`, `socket_store`: the router's user, and its restarts without a lost request

mod router;
mod socket_store;

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use self::router::RouterUnit;
use super::config_dir::ConfigDir;
use super::daemon::Daemon;
use super::environment::CLIENT_VARIABLES;
use crate::daemon::SUPERVISOR_VARIABLE;
use crate::output::failure::{Failure, warn};

const RESTART_DELAY: Duration = Duration::from_secs(1);
/// New connections wait in the router's sockets during this time.
const ROUTER_RESTART_DELAY: Duration = Duration::from_millis(100);
/// Exit code for invalid flags, which a restart cannot fix.
const USAGE_ERROR: i32 = 2;

/// Held while a child starts, so that no other daemon inherits the router's sockets.
static SPAWNING: Mutex<()> = Mutex::new(());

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

        let program = std::env::current_exe().map_err(failed)?;
        let settings = config.settings(daemon)?;
        let (router, mut command) = if daemon == Daemon::Router {
            let (unit, command) =
                RouterUnit::prepare(config, &settings, &program).map_err(failed)?;
            (Some(unit), command)
        } else {
            (None, Command::new(program))
        };

        for variable in CLIENT_VARIABLES {
            command.env_remove(variable);
        }
        command.arg(daemon.command()).envs(settings);
        command.env(SUPERVISOR_VARIABLE, std::process::id().to_string());
        command.stdin(Stdio::null()).stdout(Stdio::piped());

        let (ready, is_ready) = oneshot::channel();
        let mut process =
            Process { daemon, command, router, ready: Some(ready), stop: self.stop.subscribe() };
        self.daemons.spawn(async move {
            let ended = process.keep_running().await;
            if let Some(router) = process.router {
                router.finish().await;
            }
            match ended.map_err(failed)? {
                status if status.success() => Ok(()),
                status => Err(Failure::new(format!("the {daemon} failed with {status}"))
                    .hint("its log above has the reason; fix it, and repeat this command")),
            }
        });

        if is_ready.await.is_err() {
            // Prefer the daemon's own failure to the general message.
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
    router: Option<RouterUnit>,
    /// `None` once the daemon has been ready.
    ready: Option<oneshot::Sender<()>>,
    /// Closed when the daemon must stop.
    stop: watch::Receiver<()>,
}

impl Process {
    /// Restarts the daemon after failures, and the router also after SIGTERM, unless the daemon has
    /// never been ready. Returns the last exit status.
    async fn keep_running(&mut self) -> io::Result<ExitStatus> {
        let is_router = self.router.is_some();
        let delay = if is_router { ROUTER_RESTART_DELAY } else { RESTART_DELAY };
        loop {
            let status = self.run_once().await?;
            let is_final = (status.success() && !is_router) || status.code() == Some(USAGE_ERROR);
            if is_final || self.ready.is_some() {
                return Ok(status);
            }

            if tokio::time::timeout(delay, self.stop.changed()).await.is_ok() {
                return Ok(status);
            }
            if !status.success() {
                warn(&format!("the {} failed with {status}; restarting it", self.daemon));
            }
        }
    }

    async fn run_once(&mut self) -> io::Result<ExitStatus> {
        let mut hangups = signal(SignalKind::hangup())?;
        let mut child = self.spawn()?;
        let pid = pid_of(&child);
        let stdout = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut lines = BufReader::new(stdout).lines();

        let status = loop {
            let notification = async { Some(self.router.as_mut()?.sockets.receive().await) };
            // All arms are cancel-safe.
            tokio::select! {
                status = child.wait() => break status,
                // A daemon prints nothing but its `ready` line.
                Ok(Some(_)) = lines.next_line() => {
                    if let Some(ready) = self.ready.take() {
                        let _ = ready.send(());
                    }
                }
                Some(received) = notification => received?,
                _ = hangups.recv() => send(&child, Signal::SIGHUP),
                _ = self.stop.changed() => {
                    send(&child, Signal::SIGTERM);
                    break child.wait().await;
                }
            }
        };

        if let (Some(router), Some(pid)) = (&mut self.router, pid) {
            router.watch_drain(pid, lines.into_inner().into_inner(), self.stop.clone());
        }
        status
    }

    fn spawn(&mut self) -> io::Result<Child> {
        let _turn = SPAWNING.lock();
        let _sockets = match &mut self.router {
            Some(router) => router.sockets.lend_to(&mut self.command)?,
            None => Vec::new(),
        };
        self.command.spawn()
    }
}

fn pid_of(child: &Child) -> Option<Pid> {
    Some(Pid::from_raw(child.id()?.try_into().ok()?))
}

fn send(child: &Child, signal: Signal) {
    if let Some(pid) = pid_of(child) {
        // The child may have exited.
        let _ = kill(pid, signal);
    }
}
