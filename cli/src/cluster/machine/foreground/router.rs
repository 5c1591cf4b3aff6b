//! The parts of the router's systemd unit that the other daemons lack: its user, its sockets and
//! its draining workers.

use std::fs::DirBuilder;
use std::os::unix::fs::{DirBuilderExt, lchown};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, io};

use mezzo_enrollment::Holder;
use mezzo_types::ROUTER_USER;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, User, geteuid};
use tokio::process::{ChildStdout, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::socket_store::SocketStore;
use crate::cluster::machine::config_dir::{ConfigDir, change_owner};
use crate::cluster::machine::daemon::Settings;
use crate::output::failure::warn;

const WORK_DIR_VARIABLE: &str = "MEZZO_ROUTER_WORK_DIR";
/// Time for open requests when the supervisor stops. The next start must wait as long.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The state that outlives a run of the router.
pub(super) struct RouterUnit {
    pub(super) sockets: SocketStore,
    drains: JoinSet<()>,
}

impl RouterUnit {
    /// Prepares the router's files. Also returns the command that runs `program` as the router's
    /// user.
    pub(super) fn prepare(
        config: &ConfigDir,
        settings: &Settings,
        program: &Path,
    ) -> io::Result<(Self, Command)> {
        let sockets = SocketStore::bind(config.router_socket_path())?;
        let mut command = match own_user()? {
            Some(user) => {
                let work_dir = work_dir(settings);
                DirBuilder::new().recursive(true).mode(0o700).create(&work_dir)?;
                change_owner(&work_dir, &user.name)?;
                change_owner(config.identity(Holder::Router).path(), &user.name)?;
                lchown(config.router_socket_path(), Some(user.uid.as_raw()), None)?;
                command_as(&user, program)
            }
            None => Command::new(program),
        };

        // The process group identifies the worker after its parent has exited.
        command.env("MEZZO_ROUTER_BACKGROUND_DRAIN", "true").process_group(0);
        Ok((Self { sockets, drains: JoinSet::new() }, command))
    }

    /// Watches the worker of a finished run, which keeps `stdout` open while it drains.
    pub(super) fn watch_drain(
        &mut self,
        group: Pid,
        mut stdout: ChildStdout,
        mut stop: watch::Receiver<()>,
    ) {
        while self.drains.try_join_next().is_some() {}

        self.drains.spawn(async move {
            let overdue = async {
                let _ = stop.changed().await;
                tokio::time::sleep(STOP_TIMEOUT).await;
            };
            let mut sink = tokio::io::sink();
            tokio::select! {
                _ = tokio::io::copy(&mut stdout, &mut sink) => {}
                () = overdue => {
                    // The worker may have just exited.
                    let _ = killpg(group, Signal::SIGKILL);
                }
            }
        });
    }

    /// Closes the ports, and waits for the workers.
    pub(super) async fn finish(mut self) {
        drop(self.sockets);
        while self.drains.join_next().await.is_some() {}
    }
}

/// Returns the router's user, if this process can switch to that user.
fn own_user() -> io::Result<Option<User>> {
    if !geteuid().is_root() {
        return Ok(None);
    }
    let user = User::from_name(ROUTER_USER)?;
    if user.is_none() {
        warn(&format!(
            "the router runs as root and can read all keys of this machine; to prevent that, run \
             `useradd --system --user-group {ROUTER_USER}`, and repeat this command"
        ));
    }
    Ok(user)
}

fn work_dir(settings: &Settings) -> PathBuf {
    let chosen = settings.get(WORK_DIR_VARIABLE).cloned().or(env::var(WORK_DIR_VARIABLE).ok());
    chosen.as_deref().unwrap_or(mezzo_router_daemon::DEFAULT_WORK_DIR).into()
}

/// Uses setpriv(1), because `Command::uid` would also drop the capability to bind ports 80 and 443.
fn command_as(user: &User, program: &Path) -> Command {
    let mut command = Command::new("setpriv");
    command.args([format!("--reuid={}", user.uid), format!("--regid={}", user.gid)]);
    command.args(["--inh-caps=+net_bind_service", "--ambient-caps=+net_bind_service"]);
    command.args(["--clear-groups", "--no-new-privs", "--"]).arg(program);
    command
}
