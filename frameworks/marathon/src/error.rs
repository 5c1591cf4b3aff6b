//! Errors that stop the scheduler or end its leadership.

use std::net::{IpAddr, SocketAddr};

use mezzo_access::{AcceptorError, IdentityError, SecretFileError};
use mezzo_marathon_core::RestoreError;
use mezzo_sdk::state::StateError;
use mezzo_sdk::{ConnectError, SubscriptionEnd};

/// Reason why the app scheduler could not start or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum MarathonError {
    #[error(
        "refusing to listen on {0} without authentication, because any caller could start apps; \
         set --http-credentials or --tls-ca, listen on 127.0.0.1, or pass --insecure if the \
         network is trusted"
    )]
    NotLoopback(IpAddr),
    #[error(
        "refusing to serve without authentication, because every user and task on this machine \
         could start apps with the scheduler's credential; set --http-credentials, --jwt-keys or \
         --tls-ca, or pass --insecure"
    )]
    SharedCredential,
    #[error("clients cannot connect to {0}; set --hostname to a name or address of this machine")]
    NoHostname(IpAddr),
    #[error(
        "invalid --local-port-min {min}: must be between 1 and --local-port-max, which is {max}"
    )]
    ServicePorts { min: u16, max: u16 },
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Credentials(#[from] SecretFileError),
    #[error(transparent)]
    Tls(#[from] AcceptorError),
    #[error(
        "could not listen on {address}: check with `ss -ltnp` whether another program uses the \
         port, or choose another {flag}"
    )]
    Listen {
        address: SocketAddr,
        flag: &'static str,
        #[source]
        source: std::io::Error,
    },
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Subscription(#[from] SubscriptionEnd),
    #[error("could not use the scheduler's state on the masters")]
    State(#[from] StateError),
    #[error("could not read the stored apps")]
    Restore(#[from] RestoreError),
}
