//! The connection to the launcher, which is reopened when it breaks.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mezzo_agent_launcher::{ClientError, Event, Launcher, LauncherClient, SpawnError, Upgrade};

use crate::cgroups::ContainerCgroup;
use crate::lifecycle::Mailboxes;
use crate::{ContainerizerConfig, chain};

/// Attempts at a launcher, and the pause after the first, which doubles: 0.3 s in all.
const ATTEMPTS: u32 = 6;
const FIRST_PAUSE: Duration = Duration::from_millis(10);

/// The launcher, as far as one is known.
#[derive(Debug)]
pub(crate) struct LauncherLink {
    launcher: Launcher,
    port_reservation: Option<Arc<OwnedFd>>,
    mailboxes: Mailboxes,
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
            socket: config.runtime_dir.join("launcher.sock"),
            log: Some(config.runtime_dir.join("launcher.log")),
            cgroup_procs: cgroup.directories().map(|dir| dir.join("cgroup.procs")).collect(),
            open_files: config.open_files,
        };
        let port_reservation = config.port_reservation.clone();
        LauncherLink { launcher, port_reservation, mailboxes, current: Mutex::new(None) }
    }

    /// The connection, made anew, with a new launcher if need be, when there is none. A launcher of another build is upgraded in
    /// place. Blocks for milliseconds then.
    pub(crate) fn client(&self) -> Result<Arc<LauncherClient>, SpawnError> {
        let mut current = lock(&self.current);
        if let Some(connection) = &*current
            && connection.alive.load(Ordering::Acquire)
        {
            return Ok(Arc::clone(&connection.client));
        }
        *current = None;
        let mut connection = self.connect()?;
        if let Some(connected) = self.upgrade(&connection.client) {
            connection = connected?;
        }
        let client = Arc::clone(&connection.client);
        if let Some(socket) = &self.port_reservation
            && let Err(error) = client.hold_port(socket.as_fd())
        {
            tracing::warn!(
                error = chain(&error),
                "could not reserve the agent's port: other users can listen on it while the agent is down"
            );
        }
        *current = Some(connection);
        Ok(client)
    }

    /// Tries again where a launcher dies under its hands, or a child of a dead one still holds the lock.
    fn connect(&self) -> Result<Connection, SpawnError> {
        let mut pause = FIRST_PAUSE;
        for _ in 1..ATTEMPTS {
            match self.connect_once() {
                Err(e) => tracing::warn!(error = chain(&e), "no launcher yet; trying again"),
                connected => return connected,
            }
            std::thread::sleep(pause);
            pause *= 2;
        }
        self.connect_once()
    }

    fn connect_once(&self) -> Result<Connection, SpawnError> {
        let alive = Arc::new(AtomicBool::new(true));
        let on_event = {
            let (alive, mailboxes) = (Arc::clone(&alive), self.mailboxes.clone());
            move |event| {
                // Before the containers hear of it: none of them may use this connection again.
                if event == Event::Disconnected && alive.swap(false, Ordering::AcqRel) {
                    tracing::warn!("the connection to the launcher is gone");
                }
                mailboxes.deliver(event);
            }
        };
        let (client, spawned) = self.launcher.connect_or_spawn(on_event)?;
        tracing::info!(spawned, socket = %self.launcher.socket.display(), "connected to the launcher");
        Ok(Connection { client: Arc::new(client), alive })
    }

    /// Has the launcher be of the build that lies beside the agent. Where it dies of that, there is a connection to a new one.
    fn upgrade(&self, client: &LauncherClient) -> Option<Result<Connection, SpawnError>> {
        match self.launcher.upgrade(client) {
            Ok(Upgrade::Current) => None,
            Ok(Upgrade::Done) => {
                tracing::info!(program = %self.launcher.program.display(), "upgraded the launcher in place");
                None
            }
            Err(e) if e.is_disconnected() => {
                tracing::warn!(
                    error = chain(&e),
                    "the launcher ended while it was upgraded; its containers go on"
                );
                Some(self.connect())
            }
            Err(e) => {
                tracing::warn!(
                    error = chain(&e),
                    "the launcher was not upgraded; the one that runs goes on"
                );
                None
            }
        }
    }

    /// The connection if there is one; makes none.
    pub(crate) fn existing(&self) -> Option<Arc<LauncherClient>> {
        let current = lock(&self.current);
        let connection = current.as_ref()?;
        connection.alive.load(Ordering::Acquire).then(|| Arc::clone(&connection.client))
    }

    /// Has the launcher end, if there is one. It refuses while containers run, and goes on.
    pub(crate) fn shut_down(&self) -> Result<(), ClientError> {
        let current = lock(&self.current);
        let Some(connection) = &*current else { return Ok(()) };
        // That the connection breaks is what is asked for.
        if !connection.alive.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        match connection.client.shutdown() {
            Err(e @ ClientError::Refused { .. }) => {
                connection.alive.store(true, Ordering::Release);
                Err(e)
            }
            // A connection that breaks now is what an end of the launcher looks like.
            _ => Ok(()),
        }
    }

    /// Gives the connection up; the launcher goes on.
    pub(crate) fn close(&self) {
        let connection = lock(&self.current).take();
        if let Some(connection) = &connection {
            connection.alive.store(false, Ordering::Release);
        }
        drop(connection);
    }
}

/// What these locks guard is whole after each statement, so a panic elsewhere leaves nothing half done.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
