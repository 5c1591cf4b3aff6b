//! Opens ZooKeeper sessions, reads znodes and classifies errors.

use std::time::Duration;

use mezzo_types::Pauses;
use zookeeper_client::{Client, Error, SessionState, Stat};

use crate::zookeeper_url::ZooKeeperUrl;

/// Backoff for reconnecting to ZooKeeper. ZooKeeper may be back immediately, or only after it has
/// elected a new leader of its own.
pub(super) const PAUSES: Pauses =
    Pauses { first: Duration::from_millis(50), longest: Duration::from_secs(5) };

/// Opens a session. Each server is tried once.
pub(super) async fn open(url: &ZooKeeperUrl, timeout: Duration) -> Result<Client, Error> {
    let mut connector = Client::connector().with_session_timeout(timeout).with_fail_eagerly();
    if let Some(digest) = url.digest() {
        connector = connector.with_auth("digest", digest.as_bytes());
    }
    connector.connect(&url.servers_text()).await
}

/// Reads a master's znode. Returns `None` if the znode is gone, unreadable or persistent. Mezzo and
/// Mesos masters create only readable, ephemeral znodes. A persistent znode must not count as a
/// master, because it never expires and cannot be deleted while it has a child.
pub(super) async fn read_ephemeral(
    client: &Client,
    path: &str,
) -> Result<Option<(Vec<u8>, Stat)>, Error> {
    match client.get_data(path).await {
        Ok((content, stat)) => Ok((stat.ephemeral_owner != 0).then_some((content, stat))),
        Err(Error::NoNode | Error::NoAuth) => Ok(None),
        Err(error) => Err(error),
    }
}

/// A ZooKeeper error, classified by its effect on the session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SessionError {
    /// The session has ended, and a new session must be opened.
    Ended(String),
    /// The connection is lost, and the client looks for another server by itself.
    Disconnected(String),
    /// ZooKeeper rejected the request.
    Refused(String),
}

impl SessionError {
    pub fn classify(error: &Error, url: &ZooKeeperUrl) -> Self {
        let text = error.to_string();
        match error {
            Error::NoHosts | Error::Timeout => SessionError::Ended("no server answers".to_owned()),
            Error::SessionExpired | Error::SessionMoved | Error::ClientClosed => {
                SessionError::Ended(text)
            }
            Error::AuthFailed => SessionError::Ended(format!(
                "authentication failed for user {}",
                url.user().map_or("nobody", |user| user)
            )),
            Error::NoAuth => SessionError::Refused(access_denied_message(url)),
            Error::InvalidAcl => SessionError::Refused(access_denied_message(url)),
            Error::NoNode
            | Error::NodeExists
            | Error::NoChildrenForEphemerals
            | Error::QuotaExceeded
            | Error::NotReadOnly
            | Error::BadArguments(_) => SessionError::Refused(text),
            _ => SessionError::Disconnected(text),
        }
    }

    pub fn message(&self) -> &str {
        match self {
            SessionError::Ended(text)
            | SessionError::Disconnected(text)
            | SessionError::Refused(text) => text,
        }
    }
}

fn access_denied_message(url: &ZooKeeperUrl) -> String {
    let path = url.path();
    match url.user() {
        Some(user) => format!(
            "ZooKeeper denied user {user} access to {path}; put the user and password that \
             created this path in the zk:// URL"
        ),
        None => format!(
            "access to {path} in ZooKeeper requires a password; use zk://user:password@… with the \
             user and password that created this path"
        ),
    }
}

/// Waits until the client has reconnected to ZooKeeper, or until its session has ended.
/// Cancel-safe.
pub(super) async fn reconnected_or_ended(client: &Client) {
    let mut states = client.state_watcher();
    let mut state = states.state();
    while state == SessionState::Disconnected {
        state = states.changed().await;
    }
}

/// Waits until the connection is lost or the session is over. Cancel-safe.
pub(super) async fn disconnected(client: &Client) {
    let mut states = client.state_watcher();
    let mut state = states.state();
    while state == SessionState::SyncConnected || state == SessionState::ConnectedReadOnly {
        state = states.changed().await;
    }
}
