//! Errors of local sources.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::manifest::ManifestError;
use crate::unpack::UnpackError;

/// An image on the agent's file system that cannot be read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LocalError {
    /// One error covers both a missing path and a forbidden path, so that a task cannot find out
    /// which files exist on the host.
    #[error(
        "{path} does not exist or is not below a directory in the agent's --image-local-dirs; \
         move the image into such a directory, or add its directory to that flag"
    )]
    NotAllowed { path: PathBuf },

    #[error("image {name} was not found; save it as {path} on the agent")]
    NotSaved { name: String, path: PathBuf },

    #[error("{path} contains no image {wanted:?}; choose one of [{available}]")]
    NoSuchImage { path: PathBuf, wanted: String, available: String },

    #[error("{path} is not a valid image: its file {name} {what_is_wrong}; export the image again")]
    Invalid { path: PathBuf, name: String, what_is_wrong: &'static str },

    #[error("{path} is not an uncompressed tar archive")]
    Archive {
        path: PathBuf,
        #[source]
        source: Arc<UnpackError>,
    },

    #[error("could not read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: Arc<io::Error>,
    },

    #[error(transparent)]
    Manifest(#[from] ManifestError),
}

impl LocalError {
    /// Returns a closure for `map_err` that wraps an I/O error in [`LocalError::Read`].
    pub(super) fn read<E: Into<io::Error>>(path: &Path) -> impl FnOnce(E) -> LocalError {
        move |error| LocalError::Read { path: path.to_owned(), source: Arc::new(error.into()) }
    }
}
