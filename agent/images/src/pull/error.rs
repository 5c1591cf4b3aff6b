//! Errors of a pull.

use std::path::PathBuf;
use std::sync::Arc;

use crate::appc::AppcError;
use crate::builtin::BuiltinError;
use crate::local::LocalError;
use crate::manifest::ManifestError;
use crate::registry::{HolderError, HostsError, RegistryError, RegistryFault};
use crate::store::{StoreError, is_disk_full};
use crate::unpack::UnpackError;

const MIB: u64 = 1 << 20;

/// A failed pull. The message and its sources may be shown to the requester; they do not name the
/// image.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PullError {
    #[error(transparent)]
    Registry(#[from] RegistryError),

    #[error(transparent)]
    Hosts(#[from] HostsError),

    #[error(transparent)]
    Holder(#[from] HolderError),

    #[error(
        "the image belongs to the role '{role}', and only tasks of that role can use it; build the \
         image in your own role"
    )]
    ForeignImage { role: String },

    #[error(transparent)]
    Local(#[from] LocalError),

    #[error(transparent)]
    Appc(#[from] AppcError),

    #[error(transparent)]
    Builtin(#[from] BuiltinError),

    #[error(transparent)]
    Manifest(#[from] ManifestError),

    /// A layer could not be unpacked. `number` counts from 1, starting at the bottom layer.
    #[error("could not unpack layer {number} of the image")]
    Layer {
        number: usize,
        #[source]
        source: Arc<UnpackError>,
    },

    #[error("could not read /etc/passwd or /etc/group of the image")]
    Accounts(#[source] Arc<UnpackError>),

    #[error(
        "not enough disk space in {directory}: the image needs {} MiB for the download and more \
         when unpacked, but only {} MiB are available; {advice}",
        download_bytes.div_ceil(MIB),
        available_bytes / MIB
    )]
    DiskFull { directory: PathBuf, download_bytes: u64, available_bytes: u64, advice: String },

    #[error(
        "the task's {holder} uses too many images on this agent: their metadata \
         (configuration, /etc/passwd and /etc/group) needs more than {} MiB of the agent's memory; \
         use fewer different images at a time",
        limit_bytes >> 20
    )]
    TooManyImages { holder: &'static str, limit_bytes: usize },

    #[error(transparent)]
    Store(#[from] StoreError),

    #[error("the image pull ended unexpectedly; see the agent's log and try again")]
    Interrupted,
}

impl PullError {
    /// Returns whether the same request may succeed later without any change, because the network
    /// failed.
    pub fn is_transient(&self) -> bool {
        match self {
            PullError::Registry(error) => error.fault.is_transient(),
            PullError::Holder(error) => error.is_transient(),
            _ => false,
        }
    }

    /// Returns whether the image is denied to the requester, or its registry lacks it. Another
    /// agent would give the same answer.
    pub fn is_refusal(&self) -> bool {
        let PullError::Registry(error) = self else {
            return matches!(self, PullError::ForeignImage { .. });
        };
        matches!(
            error.fault,
            RegistryFault::LoginRequired
                | RegistryFault::Denied
                | RegistryFault::NotFound { .. }
                | RegistryFault::DigestNotFound { .. }
        )
    }

    /// Returns whether the registry is down or has lost the digest. Such a failure says nothing
    /// about the requester's permissions.
    pub(crate) fn is_registry_failure(&self) -> bool {
        let PullError::Registry(error) = self else { return false };
        error.fault.is_transient()
            || matches!(
                error.fault,
                RegistryFault::Tls(_)
                    | RegistryFault::UnknownCa(_)
                    | RegistryFault::DigestNotFound { .. }
            )
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        match self {
            PullError::DiskFull { .. } => true,
            PullError::Store(StoreError::Io { source, .. }) => is_disk_full(source),
            PullError::Layer { source, .. } => {
                matches!(
                    &**source,
                    UnpackError::Entry { source, .. } | UnpackError::Read(source)
                        if is_disk_full(source)
                )
            }
            _ => false,
        }
    }
}
