//! Starting the daemon from the agent.

use std::io;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use mezzo_agent_sys::limit_open_files;

use crate::client::{ClientError, LauncherClient};
use crate::container::Event;
use crate::socket::connect_to;

/// Maximum number of attempts to start the launcher. An attempt can fail because another agent
/// starts a launcher at the same time, or because a child of a killed launcher briefly holds the
/// lock.
const SPAWN_ATTEMPTS: u32 = 3;

/// Settings for finding or starting a launcher.
#[derive(Clone, Debug)]
pub struct Launcher {
    /// The `mezzo-launcher` program.
    pub program: PathBuf,
    /// Absolute path of the launcher's socket. A missing directory is created with mode 0700.
    pub socket: PathBuf,
    /// Log file.
    pub log: Option<PathBuf>,
    /// The `cgroup.procs` files of the cgroups that the launcher joins, which are outside the
    /// agent's cgroups.
    pub cgroup_procs: Vec<PathBuf>,
    /// Soft and hard open file limits that the launcher starts with. `None` inherits the caller's
    /// current limits.
    pub open_files: Option<(u64, u64)>,
}

/// Failure to start or reach a launcher.
#[derive(Debug, thiserror::Error)]
pub enum SpawnError {
    #[error("could not run the launcher binary {program:?}")]
    Run { program: PathBuf, source: io::Error },
    #[error("could not start the launcher {program:?}: {message}")]
    Start { program: PathBuf, message: String },
    #[error("could not reach the launcher")]
    Connect(#[source] ClientError),
}

impl Launcher {
    /// Connects to the running launcher or starts a new launcher. The returned flag is `true` if a
    /// new launcher was started. The new launcher does not know the containers of the previous
    /// launcher, so the caller must watch those by pidfd.
    ///
    /// Blocks until the launcher answers, which takes milliseconds. See [`LauncherClient::connect`]
    /// for `on_event`.
    pub fn connect_or_spawn(
        &self,
        on_event: impl FnMut(Event) + Send + 'static,
    ) -> Result<(LauncherClient, bool), SpawnError> {
        let connect_error = |source| {
            SpawnError::Connect(ClientError::Connect { path: self.socket.clone(), source })
        };
        let mut attempts = 1..=SPAWN_ATTEMPTS;
        let (socket, spawned) = loop {
            if let Ok(socket) = connect_to(&self.socket) {
                break (socket, false);
            }
            match self.spawn() {
                Ok(()) => break (connect_to(&self.socket).map_err(connect_error)?, true),
                Err(error) if attempts.next() == Some(SPAWN_ATTEMPTS) => return Err(error),
                Err(_) => {}
            }
        };

        let client = LauncherClient::from_socket(socket, on_event).map_err(connect_error)?;
        Ok((client, spawned))
    }

    /// Starts the detached daemon and returns once it listens.
    fn spawn(&self) -> Result<(), SpawnError> {
        let mut command = Command::new(&self.program);
        command.arg("--socket").arg(&self.socket);
        if let Some(log) = &self.log {
            command.arg("--log").arg(log);
        }
        for procs in &self.cgroup_procs {
            command.arg("--cgroup-procs").arg(procs);
        }

        // The agent's environment must reach neither the launcher nor a task.
        command.env_clear().stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        command.envs(mezzo_fault_points::variables());
        if let Some((soft, hard)) = self.open_files {
            limit_open_files(&mut command, soft, hard);
        }

        let output = command
            .output()
            .map_err(|source| SpawnError::Run { program: self.program.clone(), source })?;
        if output.status.success() {
            return Ok(());
        }

        let text = String::from_utf8_lossy(&output.stderr);
        let message = match text.trim() {
            "" => output.status.to_string(),
            text => text.strip_prefix("mezzo-launcher: ").unwrap_or(text).to_owned(),
        };
        Err(SpawnError::Start { program: self.program.clone(), message })
    }
}
