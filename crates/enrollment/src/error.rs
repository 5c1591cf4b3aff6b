//! The errors of enrollment.

use std::io;
use std::path::PathBuf;

use http::StatusCode;
use mezzo_access::IdentityError;
use mezzo_discovery::{DetectError, LocatorError};
use tokio_rustls::rustls;

use crate::NameError;

pub(crate) type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Failure to create, join or manage a cluster, or to renew a certificate.
#[derive(Debug, thiserror::Error)]
pub enum EnrollmentError {
    #[error("could not read {path}")]
    Read { path: PathBuf, source: io::Error },
    #[error("could not write {path}")]
    Write { path: PathBuf, source: io::Error },
    #[error("invalid key, certificate or signing request")]
    Certificate(#[from] rcgen::Error),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("invalid certificate lifetime of {0} s: must be between 10 seconds and 365 days")]
    Lifetime(u64),
    #[error(transparent)]
    Locator(#[from] LocatorError),
    #[error(transparent)]
    Detect(#[from] DetectError),
    #[error("could not reach the master at {address}")]
    Unreachable { address: String, source: Cause },
    #[error("the masters have no leader; check that a majority of the masters is running")]
    NoLeader,
    #[error(
        "the server at {address} is not a master of this cluster, so nothing was sent to it; check \
         that the token or context belongs to the cluster at that address"
    )]
    FalseMaster { address: String, source: rustls::Error },
    #[error(
        "the certificate of the master at {address} is not valid at this machine's time; check the \
         clocks of both machines"
    )]
    Clock { address: String, source: rustls::Error },
    #[error(
        "the leading master issued a certificate that is not valid at this machine's time; check the \
         clocks of both machines"
    )]
    IssuerClock,
    /// The message is the master's reason.
    #[error("{message}")]
    Refused { status: StatusCode, message: String },
    #[error("could not read the master's response")]
    Response(#[source] Cause),
}

impl EnrollmentError {
    /// Returns the harm for which the leader has refused a change.
    pub fn harm(&self) -> Option<&str> {
        match self {
            Self::Refused { status: StatusCode::PRECONDITION_FAILED, message } => {
                Some(message.trim_end())
            }
            _ => None,
        }
    }

    /// Returns whether an outage or an election may be the cause.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::NoLeader => true,
            Self::Refused { status, .. } => *status == StatusCode::SERVICE_UNAVAILABLE,
            _ => false,
        }
    }

    pub(crate) fn response(cause: impl Into<Cause>) -> Self {
        Self::Response(cause.into())
    }
}
