//! Errors of the unpacker.

use std::io;
use std::path::Path;

/// Maximum number of characters of a path in an error.
const SHOWN_PATH_MAX: usize = 256;

/// A layer that cannot be unpacked.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    #[error("could not read the tar archive")]
    Read(#[source] io::Error),

    #[error("the archive is damaged: {0}; rebuild the image")]
    Damaged(&'static str),

    #[error("the layer's content does not match its digest {expected}; rebuild the image")]
    DigestMismatch { expected: String },

    #[error("file {path:?} {rule}; rebuild the image without that file")]
    Refused { path: String, rule: &'static str },

    #[error("the layer has more than {limit_bytes} bytes; split it into smaller layers")]
    TooLarge { limit_bytes: u64 },

    #[error("the layer has more than {limit} entries; split it into smaller layers")]
    TooManyEntries { limit: u64 },

    #[error("could not unpack file {path:?}")]
    Entry {
        path: String,
        #[source]
        source: io::Error,
    },
}

impl UnpackError {
    pub(crate) fn entry(path: &Path, source: io::Error) -> UnpackError {
        UnpackError::Entry { path: truncated_path(path), source }
    }

    pub(crate) fn refused(path: &Path, rule: &'static str) -> UnpackError {
        UnpackError::Refused { path: truncated_path(path), rule }
    }
}

fn truncated_path(path: &Path) -> String {
    path.to_string_lossy().chars().take(SHOWN_PATH_MAX).collect()
}

/// A failure to write one archive entry. [`Fault::at`] converts it to an [`UnpackError`], given the
/// entry's path.
#[derive(Debug)]
pub(super) enum Fault {
    Io(io::Error),
    Refused(&'static str),
    Layer(UnpackError),
}

impl Fault {
    pub(super) fn at(self, path: &Path) -> UnpackError {
        match self {
            Fault::Io(source) => UnpackError::entry(path, source),
            Fault::Refused(rule) => UnpackError::refused(path, rule),
            Fault::Layer(error) => error,
        }
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Fault {
        Fault::Io(error)
    }
}

impl From<rustix::io::Errno> for Fault {
    fn from(errno: rustix::io::Errno) -> Fault {
        Fault::Io(errno.into())
    }
}

impl From<UnpackError> for Fault {
    fn from(error: UnpackError) -> Fault {
        Fault::Layer(error)
    }
}
