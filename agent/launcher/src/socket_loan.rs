//! [`SocketLoan`]: lets another process serve the held sockets between two runs of the agent.

use std::collections::BTreeSet;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::mpsc;

use crate::client::wait;
use crate::socket_store::fetch_all;
use crate::{ClientError, ContainerState, Event, LauncherClient, SocketPair};

/// Keeps the launcher's copies of the sockets from expiring. The launcher closes the loan's
/// connection when an agent of any release fetches the sockets.
#[derive(Debug)]
pub struct SocketLoan {
    client: LauncherClient,
    events: mpsc::Receiver<Event>,
}

impl SocketLoan {
    /// Borrows the sockets of the launcher at `path`. No agent may be running.
    ///
    /// # Errors
    /// The launcher is not running, or cannot hold sockets.
    pub fn begin(path: &Path) -> Result<(SocketLoan, Vec<SocketPair>), ClientError> {
        // Each container ends once, which bounds the events.
        let (sender, events) = mpsc::channel();
        let client = LauncherClient::connect(path, move |event| _ = sender.send(event))?;

        let by_name = fetch_all(&client);
        for (name, sockets) in &by_name {
            wait(|done| client.hold_sockets(name, &sockets.each_ref().map(AsFd::as_fd), done))?;
        }
        Ok((SocketLoan { client, events }, by_name.into_values().collect()))
    }

    /// Blocks until an agent is back, or the last container or the launcher has ended.
    pub fn wait_for_end(self) {
        let mut running = self.running_containers();
        while !running.is_empty() {
            match self.events.recv() {
                Ok(Event::Started { container, .. }) => {
                    running.insert(container);
                }
                Ok(Event::Exited { container, .. } | Event::LaunchFailed { container, .. }) => {
                    running.remove(&container);
                }
                Ok(Event::Disconnected) | Err(_) => return,
            }
        }
    }

    fn running_containers(&self) -> BTreeSet<String> {
        let mut containers = self.client.list().unwrap_or_default();
        containers.retain(|container| container.state == ContainerState::Running);
        containers.into_iter().map(|container| container.id).collect()
    }
}
