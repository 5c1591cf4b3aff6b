//! Prevents tasks from impersonating a master on the agent's own machine.
//!
//! A task could bind a master's port while the master restarts. There are two defenses. If eBPF is
//! available, the kernel denies the ports of local masters to all tasks. Without certificates, the
//! agent also talks to a local master only if a trusted user owns its socket.
//!
//! A port stays denied until the agent restarts without tasks. eBPF cannot stop a task from getting
//! an ephemeral port through `listen` without `bind`, so the daemons' ports belong outside of
//! `net.ipv4.ip_local_port_range`. An agent does not know the ports of other agents on its machine;
//! only `--ports-policy=enforce` protects those.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use mezzo_access::{SocketAddresses, SocketOwner, TrustedUsers, is_local_address};
use mezzo_agent_containerizer::accounts::Accounts;
use mezzo_discovery::{Address, Detector};
use nix::unistd::{Uid, User};
use parking_lot::Mutex;
use tokio::net::{TcpStream, lookup_host};
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use crate::link::dial::dial;

/// Maximum time to wait for a master on this machine to accept a connection. The kernel reports the
/// user that owns the master's socket only after the connection is accepted.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps tasks from impersonating a master that runs on this machine. It forbids tasks to bind the
/// ports of such masters, and checks which user owns a master's socket. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct LocalMasters {
    /// The eBPF handle that denies the masters' ports to tasks.
    accounts: Option<Accounts>,
    trusted: TrustedUsers,
    /// Master addresses that are already known to resolve to this machine, and so need no further
    /// lookup.
    local_addresses: Arc<Mutex<BTreeSet<String>>>,
}

/// Failure to connect to a master or to verify its owner.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("the connection attempt failed")]
    Connect(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error(
        "the process at {peer} runs as user {user}, not as root, so it may be a task that took \
         the master's port; stop that process, or start the agent with --master-user {user} if \
         your master runs as that user and no task does"
    )]
    Untrusted { peer: SocketAddr, user: String },
    #[error(
        "could not check which user runs the master at {peer}: the process did not accept the \
         connection within {} s",
        ACCEPT_TIMEOUT.as_secs()
    )]
    NoOwner { peer: SocketAddr },
}

impl DialError {
    pub(crate) fn from_error(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        DialError::Connect(Box::new(error))
    }

    /// Returns whether the peer may be an impostor.
    pub(crate) fn is_untrusted_peer(&self) -> bool {
        matches!(self, DialError::Untrusted { .. })
    }
}

impl LocalMasters {
    /// `master_user` is the user that runs the master on this machine, if that is not root.
    pub(crate) fn new(accounts: Option<Accounts>, master_user: Option<u32>) -> Self {
        let trusted = TrustedUsers::new(master_user);
        LocalMasters { accounts, trusted, local_addresses: Arc::default() }
    }

    /// Denies tasks the ports of all masters on this machine whose addresses the detector knows.
    pub(crate) async fn protect_all(&self, detector: &Detector) {
        // Ignore errors from ZooKeeper or the address file here. The search for the leader reports
        // them, and protects each master that it finds.
        for address in detector.candidates().await.unwrap_or_default() {
            self.protect(&address).await;
        }
    }

    /// Denies a master's port to tasks if the master is on this machine.
    pub(crate) async fn protect(&self, address: &Address) {
        let Some(accounts) = &self.accounts else { return };
        if self.local_addresses.lock().contains(address.as_str()) {
            return;
        }

        // Ignore a failed lookup: the attempt to connect to this host fails too.
        let Ok(resolved) = lookup_host(address.as_str()).await else { return };
        let is_local = |address: &SocketAddr| is_local_address(address.ip()).unwrap_or(false);
        let mut local = resolved.filter(is_local).peekable();

        // Cache the address only if it resolves to this machine. A remote master's host name is
        // resolved again each time, because the name may later point to this machine.
        if local.peek().is_some() {
            self.local_addresses.lock().insert(address.as_str().to_owned());
        }

        for address in local {
            accounts.reserve_daemon_port(address.port());
        }
    }

    /// Connects to a master without TLS. If the master is on this machine, checks that a trusted
    /// user owns its socket before sending anything.
    pub(crate) async fn connect(
        &self,
        endpoint: Endpoint,
        timeout: Duration,
    ) -> Result<Channel, DialError> {
        let stream = dial(endpoint.uri().clone(), timeout)
            .await
            .map_err(|error| DialError::Connect(error.into()))?;
        self.check_owner(&stream).await?;

        let mut stream = Some(TokioIo::new(stream));
        // Give tonic a connector that returns the checked connection once and fails afterwards.
        // Otherwise the tonic channel would reconnect by itself, without checking the owner of the
        // new socket.
        let connector = service_fn(move |_| {
            let stream = stream.take().ok_or(std::io::ErrorKind::NotConnected);
            std::future::ready(stream.map_err(std::io::Error::from))
        });
        let channel = endpoint.connect_with_connector(connector).await;
        channel.map_err(DialError::from_error)
    }

    async fn check_owner(&self, stream: &TcpStream) -> Result<(), DialError> {
        let peer = stream.peer_addr().map_err(DialError::from_error)?;
        match SocketAddresses::server_owner(stream, ACCEPT_TIMEOUT)
            .await
            .map_err(DialError::from_error)?
        {
            SocketOwner::Remote => Ok(()),
            SocketOwner::User(user) if self.trusted.contains(user) => Ok(()),
            SocketOwner::User(user) => Err(DialError::Untrusted { peer, user: user_name(user) }),
            SocketOwner::Unowned => Err(DialError::NoOwner { peer }),
        }
    }
}

fn user_name(user: u32) -> String {
    let found = User::from_uid(Uid::from_raw(user)).ok().flatten();
    found.map_or_else(|| user.to_string(), |user| user.name)
}
