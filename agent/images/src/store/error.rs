//! Errors of the store.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mezzo_store::{OpenError, ReadError, WriteError};

use crate::reference::ReferenceError;

/// A failure of the store's directory or records.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    #[error("could not open the records of the image store")]
    Open(#[source] Arc<OpenError>),

    #[error("could not read the records of the image store")]
    Read(#[from] ReadError),

    #[error("could not write the records of the image store")]
    Write(#[from] WriteError),

    #[error(
        "could not record an image lease in {directory} within {seconds} seconds; check whether the disk is full or failing"
    )]
    Stalled { directory: PathBuf, seconds: u64 },

    #[error("could not {action} {path}")]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: Arc<io::Error>,
    },

    #[error("the images that are excluded from garbage collection are invalid")]
    Excluded(#[from] ReferenceError),
}

impl StoreError {
    /// Returns a conversion for `map_err`.
    pub(crate) fn io<E: Into<io::Error>>(
        action: &'static str,
        path: &Path,
    ) -> impl FnOnce(E) -> StoreError {
        move |error| StoreError::Io {
            action,
            path: path.to_owned(),
            source: Arc::new(error.into()),
        }
    }
}

/// A failure of [`Images::remove`](crate::Images::remove).
#[derive(Debug, Clone, thiserror::Error)]
pub enum RemoveError {
    #[error("image {name} is not stored on this agent")]
    NotFound { name: String },

    #[error("image {name} is in use; stop its containers first")]
    InUse { name: String },

    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A failure of [`Images::cached_file`](crate::Images::cached_file).
#[derive(Debug, thiserror::Error)]
pub enum CacheError<E> {
    /// The caller's `fill` failed.
    #[error(transparent)]
    Fill(E),

    #[error("the wait for a cached file was cancelled")]
    Cancelled,

    #[error(transparent)]
    Store(#[from] StoreError),
}
