//! App Container images (ACIs), without signatures and dependencies.
//!
//! An ACI is a single tar archive with a file `manifest` and a directory `rootfs`, and is stored as
//! one layer. Its digest is not known in advance. So this module reads the archive once to identify
//! it, and the pull's pipeline reads it again to unpack it.
//!
//! The agent reads `PREFIX/NAME-VERSION-OS-ARCH.aci`. The default prefix is `https://`, where Mesos
//! has `http://`. Only HTTPS, or an `id` with the hash of the uncompressed archive, proves the
//! content. A failed download is not retried.

mod discovery;
mod manifest;
mod name;

use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::sync::Arc;

use ring::digest::{Context, SHA512};
use tokio_util::sync::CancellationToken;

pub(crate) use name::{AppcName, SCHEME};

use crate::digest::Digest;
use crate::image_config::{ImageConfig, LayerIds};
use crate::local::LocalFile;
use crate::manifest::{DOCUMENT_BYTES_MAX, ManifestError};
use crate::pull::{Pull, PullError};
use crate::sync::blocking;
use crate::unpack::{LayerExpectations, TarReader, UnpackError, UnpackLimits, clean, read_layer};

/// The directory of an ACI that contains the root file system.
pub(crate) const ROOTFS: &str = "rootfs";

/// An App Container image that cannot be obtained.
#[derive(Debug, Clone, thiserror::Error)]
pub enum AppcError {
    /// The prefix is not quoted, because it may contain a password.
    #[error("could not download {file} from the agent's --appc-simple-discovery-uri-prefix")]
    Download { file: String, source: Arc<dyn std::error::Error + Send + Sync> },

    #[error(
        "{file} is not in the directory --appc-simple-discovery-uri-prefix of the agent; check the image's name and labels"
    )]
    NotFound { file: String },

    #[error(
        "could not read the ACI as a tar archive that is uncompressed, or compressed with gzip or zstd"
    )]
    Archive(#[source] Arc<UnpackError>),

    #[error(
        "the ACI does not match the requested id or digest; an id is the SHA-512 of the uncompressed archive"
    )]
    Mismatch,
}

/// An ACI that is identified, but not unpacked yet.
pub(crate) struct AppcImage {
    pub(crate) archive: LocalFile,
    pub(crate) ids: LayerIds,
    pub(crate) config: ImageConfig,
}

impl AppcImage {
    /// Finds the archive, verifies it against the pull's reference, and reads its manifest.
    pub(crate) async fn open(pull: &Pull, name: &AppcName) -> Result<AppcImage, PullError> {
        let archive = discovery::fetch(pull, name.file_name(&pull.config.architecture)).await?;

        let cancellation = CancellationToken::new();
        let _cancel_on_drop = cancellation.clone().drop_guard();
        let bytes_max = UnpackLimits::default().bytes_max;
        let expected = LayerExpectations { blob: None, diff_id: None, bytes_max };
        let blob = archive.clone();
        let scanned = blocking(move || read_layer(blob, &expected, &cancellation, scan)).await;
        let ((id, manifest), diff_id) =
            scanned.map_err(|error| AppcError::Archive(error.into()))?;

        if name.id.as_ref().is_some_and(|wanted| *wanted != id)
            || pull.reference.digest.is_some_and(|wanted| wanted != diff_id)
        {
            return Err(AppcError::Mismatch.into());
        }

        let manifest = manifest.ok_or(ManifestError::Invalid("it has no file named 'manifest'"))?;
        let config = blocking(move || manifest::parse(&manifest)).await?;
        Ok(AppcImage::new(archive, diff_id, config))
    }

    /// `diff_id` is the digest of the uncompressed archive.
    pub(crate) fn new(archive: LocalFile, diff_id: Digest, config: ImageConfig) -> AppcImage {
        // As an OCI layer, the same archive unpacks to different files, so it must not get the same
        // ChainID.
        let ids = LayerIds { diff_id, chain_id: Digest::of(format!("aci {diff_id}")) };
        AppcImage { archive, ids, config }
    }
}

/// Returns the image id and the manifest of an uncompressed ACI.
fn scan(input: &mut dyn BufRead) -> Result<(String, Option<Vec<u8>>), UnpackError> {
    let mut input = Sha512Reader { input, context: Context::new(&SHA512) };
    let manifest = find_manifest(TarReader::new(BufReader::new(&mut input)))?;
    io::copy(&mut input, &mut io::sink()).map_err(UnpackError::Read)?;
    Ok((format!("sha512-{}", hex::encode(input.context.finish())), manifest))
}

fn find_manifest(mut archive: TarReader<impl BufRead>) -> Result<Option<Vec<u8>>, UnpackError> {
    while let Some(entry) = archive.next_entry()? {
        if clean(&entry.path) == Path::new("manifest") {
            if archive.unread_bytes() > DOCUMENT_BYTES_MAX {
                return Err(UnpackError::Damaged("its manifest is larger than 4 MiB"));
            }
            let mut manifest = Vec::new();
            archive.read_to_end(&mut manifest).map_err(UnpackError::Read)?;
            return Ok(Some(manifest));
        }
    }
    Ok(None)
}

struct Sha512Reader<R> {
    input: R,
    context: Context,
}

impl<R: Read> Read for Sha512Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        self.context.update(&buffer[..length]);
        Ok(length)
    }
}
