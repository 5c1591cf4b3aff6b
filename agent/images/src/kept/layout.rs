//! The OCI layout that a build has left. All functions block.

use std::fs::File;
use std::io::{self, Read};

use super::error::KeepError;
use crate::digest::Digest;
use crate::manifest::{DOCUMENT_BYTES_MAX, Descriptor, Manifest, ManifestError};

const INDEX: &str = "index.json";

/// The files of an OCI layout. Their content is not trusted, and may change while it is read.
///
/// The implementation must open only regular files that the image's role may read.
pub trait Layout: Send + 'static {
    /// Opens `index.json`.
    ///
    /// # Errors
    /// The kind is [`NotFound`](io::ErrorKind::NotFound) if the layout does not exist.
    fn open_index(&self) -> io::Result<File>;

    /// Opens the blob whose SHA-256 hash has the hexadecimal digits `hex`.
    ///
    /// # Errors
    /// The kind is [`NotFound`](io::ErrorKind::NotFound) if the layout lacks the blob.
    fn open_blob(&self, hex: &str) -> io::Result<File>;
}

/// Returns the descriptor of the layout's manifest.
pub(super) fn only_image(layout: &impl Layout) -> Result<Descriptor, KeepError> {
    let index = read_bounded(layout.open_index(), INDEX.to_owned())?;
    match Manifest::parse(&index)? {
        Manifest::Index(mut entries) if entries.len() == 1 => Ok(entries.remove(0)),
        _ => Err(ManifestError::Invalid("its index.json must list exactly one image").into()),
    }
}

pub(super) fn read_document(layout: &impl Layout, digest: Digest) -> Result<Vec<u8>, KeepError> {
    read_bounded(layout.open_blob(&digest.hex()), digest.to_string())
}

pub(super) fn open_blob(layout: &impl Layout, digest: Digest) -> Result<File, KeepError> {
    let file = layout.open_blob(&digest.hex());
    file.map_err(|source| KeepError::Read { file: digest.to_string(), source })
}

fn read_bounded(file: io::Result<File>, name: String) -> Result<Vec<u8>, KeepError> {
    let mut bytes = Vec::new();
    file.and_then(|file| file.take(DOCUMENT_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|source| KeepError::Read { file: name, source })?;

    if bytes.len() as u64 > DOCUMENT_BYTES_MAX {
        let reason = "its index, manifest or configuration is larger than 4 MiB";
        return Err(ManifestError::Invalid(reason).into());
    }
    Ok(bytes)
}
