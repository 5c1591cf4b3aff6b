//! Errors of keeping and copying built images.

use std::io;

use mezzo_builds::BuiltImageError;

use crate::manifest::ManifestError;
use crate::pull::PullError;
use crate::store::StoreError;

const MIB: u64 = 1 << 20;

/// A failure of [`KeptImages::keep`](crate::KeptImages::keep) or of
/// [`KeptImages::copy`](crate::KeptImages::copy).
#[derive(Debug, thiserror::Error)]
pub enum KeepError {
    #[error(transparent)]
    Name(#[from] BuiltImageError),

    #[error(transparent)]
    Manifest(#[from] ManifestError),

    /// `file` is `index.json` or the digest of a blob.
    #[error("could not read {file} of the image; build it again")]
    Read {
        file: String,
        #[source]
        source: io::Error,
    },

    #[error(
        "the blob {digest} of the image does not match its digest or size; build with --no-cache"
    )]
    WrongContent { digest: String },

    #[error(
        "the image has {} MiB, but may have at most {} MiB; make the image smaller",
        size_bytes.div_ceil(MIB),
        max_bytes / MIB
    )]
    TooLarge { size_bytes: u64, max_bytes: u64 },

    #[error(
        "not enough disk space to keep an image of {} MiB and still leave --disk-reserve free; \
         {advice}",
        size_bytes.div_ceil(MIB)
    )]
    DiskFull { size_bytes: u64, advice: String },

    #[error("the disk is full, so the agent has deleted the build's files; {advice}")]
    Displaced { advice: String },

    #[error(
        "the images of role '{role}' and its subroles have too many layers on this agent; remove \
         some images with `mezzo images rm`"
    )]
    TooManyBlobs { role: String },

    #[error(transparent)]
    Download(#[from] PullError),

    #[error(transparent)]
    Store(#[from] StoreError),
}
