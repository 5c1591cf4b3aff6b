//! The connection to the launcher, which is reopened when it breaks.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mezzo_agent_launcher::{
    ClientError, Event, Launcher, LauncherClient, SocketStore, SpawnError, Upgrade,
};
use mezzo_telemetry::chain;
use parking_lot::Mutex;

use crate::ContainerizerConfig;
use crate::cgroups::ContainerCgroup;
use crate::mailbox::Mailboxes;

/// Name of the launcher's socket in the runtime directory.
pub const LAUNCHER_SOCKET: &str = "launcher.sock";

/// Maximum number of connection attempts. The pause between attempts doubles each time, and all
/// pauses add up to 0.3 s.
const ATTEMPTS: u32 = 6;
const FIRST_PAUSE: Duration = Duration::from_millis(10);

/// A reconnecting client of the launcher.
#[derive(Debug)]
pub(crate) struct LauncherLink {
    launcher: Launcher,
    port_reservation: Option<Arc<OwnedFd>>,
    dns_sockets: Arc<SocketStore>,
    pub(crate) mailboxes: Mailboxes,
    current: Mutex<Option<Connection>>,
}

#[derive(Debug)]
struct Connection {
    client: Arc<LauncherClient>,
    alive: Arc<AtomicBool>,
}

impl LauncherLink {
    pub(crate) fn new(
        config: &ContainerizerConfig,
        cgroup: &ContainerCgroup,
        mailboxes: Mailboxes,
    ) -> Self {
        let launcher = Launcher {
            program: config.launcher.clone(),
            socket: config.runtime_dir.join(LAUNCHER_SOCKET),
            log: Some(config.runtime_dir.join("launcher.log")),
            cgroup_procs: cgroup.directories().map(|dir| dir.join("cgroup.procs")).collect(),
            open_files: None,
        };
        let port_reservation = config.port_reservation.clone();
        let dns_sockets = Arc::clone(&config.dns_sockets);
        LauncherLink {
            launcher,
            port_reservation,
            dns_sockets,
            mailboxes,
            current: Mutex::new(None),
        }
    }

    /// Returns the client. If there is no connection, connects first, and starts or upgrades the
    /// launcher if necessary. Connecting blocks for milliseconds.
    pub(crate) fn client(&self) -> Result<Arc<LauncherClient>, SpawnError> {
        let mut current = self.current.lock();
        if let Some(connection) = &*current
            && connection.alive.load(Ordering::Acquire)
        {
            return Ok(Arc::clone(&connection.client));
        }

        *current = None;
        let mut connection = self.connect()?;
        if let Some(reconnected) = self.upgrade(&connection.client) {
            connection = reconnected?;
        }

        let client = Arc::clone(&connection.client);
        if let Some(socket) = &self.port_reservation
            && let Err(error) = client.hold_port(socket.as_fd())
        {
            tracing::warn!(
                error = chain(&error).to_string(),
                "could not reserve the agent's port, so other users could listen on it while \
                 the agent is down"
            );
        }
        if let Err(error) = self.dns_sockets.attach(&client) {
            tracing::warn!(
                error = chain(&error).to_string(),
                "could not pass the DNS sockets to the launcher, so lookups will fail while the \
                 agent restarts"
            );
        }

        *current = Some(connection);
        Ok(client)
    }

    /// Connects to the launcher, and starts it if necessary. Retries after a failure, because the
    /// launcher may die during the attempt, or because a child of a dead launcher may still hold
    /// the lock file that a new launcher needs.
    fn connect(&self) -> Result<Connection, SpawnError> {
        let mut pause = FIRST_PAUSE;
        for _ in 1..ATTEMPTS {
            match self.connect_once() {
                Err(e) => {
                    tracing::warn!(
                        error = chain(&e).to_string(),
                        "could not reach the launcher; retrying"
                    );
                }
                result => return result,
            }
            std::thread::sleep(pause);
            pause *= 2;
        }
        self.connect_once()
    }

    fn connect_once(&self) -> Result<Connection, SpawnError> {
        let alive = Arc::new(AtomicBool::new(true));
        let on_event = {
            let alive = Arc::clone(&alive);
            let mailboxes = self.mailboxes.clone();
            move |event| {
                // Mark the connection as dead before notifying containers, so that they do not
                // reuse it.
                if event == Event::Disconnected && alive.swap(false, Ordering::AcqRel) {
                    tracing::warn!("lost the connection to the launcher");
                }
                mailboxes.deliver(event);
            }
        };

        let (client, spawned) = self.launcher.connect_or_spawn(on_event)?;
        tracing::info!(spawned, socket = %self.launcher.socket.display(), "connected to the launcher");
        Ok(Connection { client: Arc::new(client), alive })
    }

    /// Upgrades the launcher to the configured binary. If the launcher dies meanwhile, returns a
    /// new connection.
    fn upgrade(&self, client: &LauncherClient) -> Option<Result<Connection, SpawnError>> {
        match self.launcher.upgrade(client) {
            Ok(Upgrade::Current) => None,
            Ok(Upgrade::Done) => {
                tracing::info!(program = %self.launcher.program.display(), "upgraded the launcher in place");
                None
            }
            Err(e) if e.is_disconnected() => {
                tracing::warn!(
                    error = chain(&e).to_string(),
                    "the launcher exited during its upgrade; its containers keep running"
                );
                Some(self.connect())
            }
            Err(e) => {
                tracing::warn!(
                    error = chain(&e).to_string(),
                    "the launcher was not upgraded; the old version keeps running"
                );
                None
            }
        }
    }

    /// Returns the current client without connecting.
    pub(crate) fn existing_client(&self) -> Option<Arc<LauncherClient>> {
        let current = self.current.lock();
        let connection = current.as_ref()?;
        connection.alive.load(Ordering::Acquire).then(|| Arc::clone(&connection.client))
    }

    /// Asks the connected launcher to shut down. The launcher refuses while containers are running.
    pub(crate) fn shut_down(&self) -> Result<(), ClientError> {
        let current = self.current.lock();
        let Some(connection) = &*current else { return Ok(()) };
        // Mark the connection as dead first, so that the expected disconnect is not logged as a
        // warning.
        if !connection.alive.swap(false, Ordering::AcqRel) {
            return Ok(());
        }

        match connection.client.shutdown() {
            Err(e @ ClientError::Refused { .. }) => {
                connection.alive.store(true, Ordering::Release);
                Err(e)
            }
            // Any other outcome counts as success: a disconnect means that the launcher has exited.
            _ => Ok(()),
        }
    }

    /// Closes the connection. The launcher keeps running.
    pub(crate) fn close(&self) {
        let connection = self.current.lock().take();
        if let Some(connection) = &connection {
            connection.alive.store(false, Ordering::Release);
        }
        drop(connection);
    }
}
