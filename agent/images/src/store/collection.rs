//! Garbage collection.
//!
//! *Leftovers* are the blobs and layers of pulls that did not finish. They are removed first, then images and cached
//! files in the order of their last use.

use std::error::Error;

use super::blobs::Origin;
use super::index::is_leased;
use super::removal::Removal;
use super::{ImageStore, RemoveError, Space, StoreError};
use crate::digest::Digest;
use crate::reference::Reference;
use crate::sync::lock;

/// The data that [`Images::prune`](crate::Images::prune) removed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PruneSummary {
    /// Number of images.
    pub images: usize,
    /// Approximate size of all removed layers, downloads and cached files.
    pub bytes: u64,
}

impl ImageStore {
    pub(crate) fn space(&self) -> Result<Space, StoreError> {
        self.paths.space()
    }

    /// Removes unused data until the free disk space is at least the configured `disk_headroom` plus `extra_bytes`.
    /// Errors are logged instead of returned.
    pub(crate) fn collect(&self, extra_bytes: u64) {
        match self.free(|| Ok(self.missing_bytes(self.space()?, extra_bytes)), &[]) {
            Ok(PruneSummary { images: 0, bytes: 0 }) => {}
            Ok(PruneSummary { images, bytes }) => {
                tracing::info!(images, bytes, "removed unused images")
            }
            Err(error) => {
                tracing::warn!(error = &error as &dyn Error, "could not remove unused images");
            }
        }
    }

    /// Runs garbage collection if writing `bytes` would leave less free space than the configured `disk_headroom`.
    /// Returns whether the bytes fit on the disk.
    pub(super) fn ensure_free_space(&self, bytes: u64) -> Result<bool, StoreError> {
        let mut space = self.space()?;
        if self.missing_bytes(space, bytes) > 0 {
            self.collect(bytes);
            space = self.space()?;
        }
        Ok(space.usable() >= bytes)
    }

    fn missing_bytes(&self, space: Space, extra_bytes: u64) -> u64 {
        let headroom = (space.total as f64 * self.disk_headroom) as u64;
        headroom.saturating_add(extra_bytes).saturating_sub(space.available)
    }

    pub(crate) fn prune(&self, excluded: &[Reference]) -> Result<PruneSummary, StoreError> {
        self.free(|| Ok(u64::MAX), excluded)
    }

    pub(crate) fn remove(&self, reference: &Reference) -> Result<(), RemoveError> {
        let mut removal = Removal::new(self);
        let name = reference.to_string();
        match removal.index.find(reference) {
            None => return Err(RemoveError::NotFound { name }),
            Some(entry) if is_leased(&entry.content) => return Err(RemoveError::InUse { name }),
            Some(entry) if reference.digest.is_none() && entry.tags.len() > 1 => {
                entry.tags.retain(|tag| *tag != reference.tag);
                entry.record(&mut removal.batch);
            }
            Some(entry) => {
                let key = entry.content.key.clone();
                removal.remove_image(&key);
            }
        }
        removal.finish()?;
        Ok(())
    }

    /// Removes the given blobs and layers, unless an image or a pull still uses them. Logs a failure.
    pub(crate) fn discard(&self, blobs: &[Origin], layers: &[Digest]) {
        let mut removal = Removal::new(self);
        blobs.iter().for_each(|origin| removal.remove_blob(*origin));
        layers.iter().for_each(|chain_id| removal.remove_layer(*chain_id));
        if let Err(error) = removal.finish() {
            tracing::warn!(
                error = &error as &dyn Error,
                "could not remove the downloads and unused layers that an image pull left behind"
            );
        }
    }

    fn free(
        &self,
        missing_bytes: impl Fn() -> Result<u64, StoreError>,
        excluded: &[Reference],
    ) -> Result<PruneSummary, StoreError> {
        let _collecting = lock(&self.collecting);
        let is_short_of_space = missing_bytes()? > 0;
        let mut removal = Removal::new(self);
        removal.remove_leftovers(is_short_of_space);
        let leftovers = removal.finish()?;

        let missing_bytes = missing_bytes()?;
        let mut removal = Removal::new(self);
        removal.remove_largest_in_memory(excluded);
        removal.remove_least_recently_used(missing_bytes, excluded);
        let removed = removal.finish()?;
        Ok(PruneSummary { images: removed.images, bytes: leftovers.bytes + removed.bytes })
    }
}
