//! An image on its way into the store of kept images. All methods block.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;
use std::sync::Arc;

use mezzo_atomic_file::Draft;

use super::blobs::{BlobId, CHUNK_BYTES};
use super::documents::Documents;
use super::error::KeepError;
use super::image::KeptImage;
use crate::digest::{Digest, Hasher};
use crate::manifest::Descriptor;
use crate::store::{ImageStore, SpaceGuard, StoreError, is_disk_full};

/// Collects the blobs of an image, and protects them from the removal of other images meanwhile.
/// Dropping an intake without a commit deletes the blobs that no other image needs.
pub(super) struct Intake {
    store: Arc<ImageStore>,
    image: KeptImage,
}

impl Intake {
    /// Claims the blobs of `image`, and adds its manifest and its configuration.
    pub(super) fn begin(
        store: Arc<ImageStore>,
        image: KeptImage,
        documents: &Documents,
    ) -> Result<Intake, KeepError> {
        store.kept.claim(&image)?;
        let intake = Intake { store, image };

        for content in documents.contents() {
            let digest = Digest::of(content);
            let size_bytes = content.len() as u64;
            if intake.lacks(digest, size_bytes)? {
                intake.write(digest, size_bytes, content)?;
            }
        }
        Ok(intake)
    }

    pub(super) fn store(&self) -> &Arc<ImageStore> {
        &self.store
    }

    /// Returns whether the agent still needs this blob for the image's role. Reads the whole of a
    /// kept blob, because the image's other sources may be removed as soon as it is confirmed.
    pub(super) fn lacks(&self, digest: Digest, size_bytes: u64) -> Result<bool, StoreError> {
        let blobs = self.store.kept.blobs();
        let blob = self.blob_id(digest);
        Ok(!blobs.contains(blob, size_bytes)? || blobs.open_verified(blob).is_none())
    }

    /// Makes room for downloading a layer and then adding it, during which it exists twice.
    pub(super) fn prepare_download(&self, layer: &Descriptor) -> Result<(), KeepError> {
        let taken = SpaceGuard::for_kept_data(&self.store).take(layer.size.saturating_mul(2));
        taken.map_err(|error| self.write_error(self.store.kept.blobs().directory(), error))
    }

    /// Copies a layer from an untrusted source, of which it reads at most the layer's size.
    pub(super) fn add(&self, layer: &Descriptor, source: impl Read) -> Result<(), KeepError> {
        self.write(layer.digest, layer.size, source)
    }

    /// Records the image, which then survives a power loss.
    pub(super) fn commit(&self) -> Result<KeptImage, KeepError> {
        self.store.kept.insert(&self.image)?;
        Ok(self.image.clone())
    }

    pub(super) fn disk_full_error(&self) -> KeepError {
        let advice = self.store.report_lack_of_room();
        KeepError::DiskFull { size_bytes: self.image.size_bytes(), advice }
    }

    fn write(&self, digest: Digest, size_bytes: u64, source: impl Read) -> Result<(), KeepError> {
        let path = self.store.kept.blobs().path(self.blob_id(digest));
        let read_error = |source| KeepError::Read { file: digest.to_string(), source };
        let write_error = |error| self.write_error(&path, error);

        let mut source = BufReader::with_capacity(CHUNK_BYTES, source.take(size_bytes));
        let mut draft = Draft::beside(&path).map_err(write_error)?;
        let mut space = SpaceGuard::for_kept_data(&self.store);
        let mut hasher = Hasher::default();
        loop {
            let chunk = source.fill_buf().map_err(read_error)?;
            let length = chunk.len();
            if length == 0 {
                break;
            }

            space.take(length as u64).map_err(write_error)?;
            draft.write_all(chunk).map_err(write_error)?;
            hasher.update(chunk);
            source.consume(length);
        }

        if hasher.length() != size_bytes || hasher.digest() != digest {
            return Err(KeepError::WrongContent { digest: digest.to_string() });
        }
        draft.commit(&path).map_err(write_error)
    }

    fn write_error(&self, path: &Path, error: io::Error) -> KeepError {
        if is_disk_full(&error) {
            return self.disk_full_error();
        }
        KeepError::Store(StoreError::io("write", path)(error))
    }

    fn blob_id(&self, digest: Digest) -> BlobId {
        BlobId::new(self.image.name().role(), digest)
    }
}

impl Drop for Intake {
    fn drop(&mut self) {
        self.store.kept.release(&self.image);
    }
}
