//! Errors of leader detection.

use std::path::PathBuf;

use crate::locator::LocatorError;

/// Failure to find candidate masters. [`is_temporary`](DetectError::is_temporary) tells whether a
/// retry can help.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DetectError {
    #[error("cannot read the master address from {}", .path.display())]
    File {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("{} does not contain a valid master address", .path.display())]
    FileContent {
        path: PathBuf,
        #[source]
        source: LocatorError,
    },
    #[error(
        "the address file {} contains another file:// URL; it must contain host:port \
         addresses, a srv:// name or a zk:// URL",
        .path.display()
    )]
    NestedFile { path: PathBuf },
    #[error("could not look up the SRV records of {name}")]
    Srv {
        name: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error("{name} has no SRV record that names a host and a port")]
    NoSrv { name: String },
    #[error("could not get the leader from ZooKeeper at {servers}: {problem}")]
    ZooKeeper { servers: String, problem: String },
    #[error(
        "no master has announced itself in ZooKeeper at {url}; check that the masters run with \
         this URL as --zk"
    )]
    NoMasterAnnounced { url: String },
    /// See [`DetectorSettings::accepts_unverified`](crate::DetectorSettings::accepts_unverified).
    #[error(
        "the masters listed in ZooKeeper at {url} may be impostors; either list the masters as \
         host:port,host:port instead, or add the user:password from the masters' --zk flag to this \
         URL and give only that user write access to the ZooKeeper path"
    )]
    Unverified { url: String },
    /// The required Cargo feature is disabled.
    #[error(
        "this program was built without {feature}; list the masters as host:port,host:port instead"
    )]
    NotBuilt { feature: &'static str },
}

impl DetectError {
    /// Returns whether a retry can succeed without a configuration change.
    pub fn is_temporary(&self) -> bool {
        match self {
            DetectError::Srv { .. }
            | DetectError::ZooKeeper { .. }
            | DetectError::NoMasterAnnounced { .. }
            | DetectError::Unverified { .. } => true,
            DetectError::File { .. }
            | DetectError::FileContent { .. }
            | DetectError::NestedFile { .. }
            | DetectError::NoSrv { .. }
            | DetectError::NotBuilt { .. } => false,
        }
    }
}
