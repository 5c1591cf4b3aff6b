//! Errors of the store.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mezzo_store::{OpenError, ReadError, WriteError};

use crate::reference::ReferenceError;

/// A failure to access the image store's files or its database.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    #[error("could not open the database of the image store")]
    Open(#[source] Arc<OpenError>),

    #[error("could not read the database of the image store")]
    Read(#[from] ReadError),

    #[error("could not write to the database of the image store")]
    Write(#[from] WriteError),

    #[error(
        "could not record in {directory} that an image is in use: the write timed out after \
         {seconds} seconds; check whether the disk is full or failing"
    )]
    Stalled { directory: PathBuf, seconds: u64 },

    #[error("could not {action} {path}")]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: Arc<io::Error>,
    },

    #[error("--excluded-images contains an invalid image name")]
    Excluded(#[from] ReferenceError),
}

impl StoreError {
    /// Returns a closure for `map_err` that wraps an I/O error in [`StoreError::Io`].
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

pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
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
    /// The `fill` callback, which writes the file's content, returned this error.
    #[error(transparent)]
    Fill(E),

    #[error(
        "the fetch was cancelled while it waited for another download of the same file into the \
         cache"
    )]
    Cancelled,

    #[error(transparent)]
    Store(#[from] StoreError),
}
