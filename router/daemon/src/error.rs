//! Errors that keep the router from starting.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use mezzo_access::{DirectoryError, IdentityError};
use mezzo_enrollment::EnrollmentError;

/// Reason why the router could not start.
#[derive(Debug, thiserror::Error)]
pub enum RouterError {
    #[error("could not listen on {address}: {}", mezzo_access::listen_advice(.source, .flag))]
    Listen { address: SocketAddr, flag: &'static str, source: io::Error },
    #[error("could not use the --work-dir {path}")]
    WorkDir { path: PathBuf, source: DirectoryError },
    #[error("could not open the --access-log {path}")]
    AccessLog { path: PathBuf, source: io::Error },
    #[error("could not start the router")]
    Start(#[source] io::Error),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Enrollment(#[from] EnrollmentError),
}
