//! [`SocketStore`], the agent's side of the sockets that outlive the agent in the launcher.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::channel::{PACKET_BUFFER, receive_message};
use crate::client::wait;
use crate::wire::SocketName;
use crate::{ClientError, LauncherClient, SocketPair, check_socket};

/// Named sockets, of which the launcher holds copies for the agent's next run. Dropping the store
/// leaves those copies open.
#[derive(Debug, Default)]
pub struct SocketStore(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The sockets of the previous run that this run has not taken yet.
    inherited: BTreeMap<String, SocketPair>,
    /// Copies of the sockets in use, for a launcher that is started or upgraded later.
    used: BTreeMap<String, SocketPair>,
    launcher: Weak<LauncherClient>,
}

impl SocketStore {
    /// Fetches the sockets of the agent's previous run. The store is empty if no launcher listens
    /// at `path`, or if the launcher is too old to hold sockets.
    pub fn inherit(path: &Path) -> SocketStore {
        let mut state = State::default();
        if let Ok(client) = LauncherClient::connect(path, drop) {
            state.inherited = fetch_all(&client);
        }
        SocketStore(Mutex::new(state))
    }

    /// Sends all sockets to a launcher, which then also gets all changes.
    pub fn attach(&self, client: &Arc<LauncherClient>) -> Result<(), ClientError> {
        let mut state = self.0.lock();
        state.launcher = Arc::downgrade(client);
        for (name, sockets) in state.inherited.iter().chain(&state.used) {
            wait(|done| client.hold_sockets(name, &sockets.each_ref().map(AsFd::as_fd), done))?;
        }
        Ok(())
    }

    /// Returns the sockets that the previous run has inserted under this name. The caller inserts
    /// them again.
    pub fn take_inherited(&self, name: &str) -> Option<SocketPair> {
        self.0.lock().inherited.remove(name)
    }

    /// Closes the inherited sockets that were not taken.
    pub fn close_inherited(&self) {
        let mut state = self.0.lock();
        for name in std::mem::take(&mut state.inherited).keys() {
            state.send(name, &[]);
        }
    }

    /// Keeps copies of the sockets until the name is removed. Does not wait for the launcher.
    pub fn insert(&self, name: &str, udp: BorrowedFd<'_>, tcp: BorrowedFd<'_>) -> io::Result<()> {
        let mut state = self.0.lock();
        state.used.insert(name.to_owned(), [udp.try_clone_to_owned()?, tcp.try_clone_to_owned()?]);
        state.send(name, &[udp, tcp]);
        Ok(())
    }

    /// Closes the copies of a name's sockets, if there are any. Does not wait for the launcher.
    pub fn remove(&self, name: &str) {
        let mut state = self.0.lock();
        if state.used.remove(name).is_some() {
            state.send(name, &[]);
        }
    }
}

impl State {
    /// Ignores failures: the sockets work without copies, and the next connection sends all sockets
    /// again.
    fn send(&self, name: &str, sockets: &[BorrowedFd<'_>]) {
        if let Some(client) = self.launcher.upgrade() {
            client.hold_sockets(name, sockets, Box::new(drop));
        }
    }
}

/// Returns copies of the sockets that the launcher holds.
pub(crate) fn fetch_all(client: &LauncherClient) -> BTreeMap<String, SocketPair> {
    let mut by_name = BTreeMap::new();
    let mut previous = String::new();
    while let Some((name, sockets)) = fetch_next(client, &previous) {
        previous.clone_from(&name);
        by_name.insert(name, sockets);
    }
    by_name
}

fn fetch_next(client: &LauncherClient, previous: &str) -> Option<(String, SocketPair)> {
    let (receiver, sender) = check_socket().ok()?;
    client.next_sockets(previous, sender.as_fd()).ok()?;
    let mut buffer = vec![0; PACKET_BUFFER];
    let (SocketName { name }, sockets) =
        receive_message(receiver.as_fd(), &mut buffer, false).ok()??;
    Some((name, sockets.try_into().ok()?))
}
