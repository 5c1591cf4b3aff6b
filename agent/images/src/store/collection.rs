//! Garbage collection.
//!
//! *Leftovers* are the blobs and layers of pulls that did not finish. They are removed first, then
//! images and cached files in the order of their last use, as far as `retention` allows.

use std::error::Error;

use super::blobs::Origin;
use super::index::is_leased;
use super::removal::Removal;
use super::{ImageStore, Recent, RemoveError, Space, StoreError};
use crate::builtin::Builtin;
use crate::digest::Digest;
use crate::reference::Reference;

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

    /// Removes expired data, and old data if writing `extra_bytes` would leave less than the
    /// configured `disk_headroom`. Errors are logged instead of returned.
    pub(crate) fn collect(&self, extra_bytes: u64) {
        let missing_bytes = || Ok(self.retention.missing_bytes(self.space()?, extra_bytes));
        log_removal(self.free(missing_bytes, Recent::Keep, &self.kept.needed(), &[]));
    }

    pub(crate) fn reclaim(&self, bytes: u64, recent: Recent) -> u64 {
        // Only the last resort takes the images of current definitions.
        let needed = if recent == Recent::Keep { self.kept.needed() } else { Vec::new() };
        log_removal(self.free(|| Ok(bytes), recent, &needed, &[]))
    }

    /// Removes images that no current definition names, also recent ones. Returns the freed bytes.
    pub(super) fn reclaim_unneeded(&self, bytes: u64) -> u64 {
        // The next build or backup would assemble its image again.
        let mut needed = self.kept.needed();
        needed.extend(Builtin::ALL.map(Reference::of_builtin));
        log_removal(self.free(|| Ok(bytes), Recent::KeepNewest, &needed, &[]))
    }

    pub(crate) fn prune(&self, excluded: &[Reference]) -> Result<PruneSummary, StoreError> {
        self.free(|| Ok(u64::MAX), Recent::Remove, &[], excluded)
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

    /// Removes the given blobs and layers, unless an image or a pull still uses them. Logs a
    /// failure.
    pub(crate) fn discard(&self, blobs: &[Origin], layers: &[Digest]) {
        let mut removal = Removal::new(self);
        for origin in blobs {
            removal.remove_blob(*origin);
        }
        for chain_id in layers {
            removal.remove_layer(*chain_id);
        }

        if let Err(error) = removal.finish() {
            tracing::warn!(
                error = &error as &dyn Error,
                "could not remove the downloads and unused layers that an image pull left behind"
            );
        }
    }

    /// Only the limits on the number and the memory of images remove a `needed` image.
    fn free(
        &self,
        missing_bytes: impl Fn() -> Result<u64, StoreError>,
        recent: Recent,
        needed: &[Reference],
        excluded: &[Reference],
    ) -> Result<PruneSummary, StoreError> {
        let _collecting = self.collecting.lock();
        let missing_bytes = missing_bytes()?;
        let mut removal = Removal::new(self);
        removal.remove_leftovers(missing_bytes > 0);
        let leftovers = removal.finish()?;

        let missing_bytes = missing_bytes.saturating_sub(leftovers.bytes);
        let mut removal = Removal::new(self);
        removal.remove_largest_in_memory(excluded);
        removal.remove_least_recently_used(missing_bytes, recent, needed, excluded);
        let removed = removal.finish()?;
        Ok(PruneSummary { images: removed.images, bytes: leftovers.bytes + removed.bytes })
    }
}

/// Logs the outcome of a garbage collection, and returns the freed bytes.
fn log_removal(outcome: Result<PruneSummary, StoreError>) -> u64 {
    match &outcome {
        Ok(PruneSummary { images: 0, bytes: 0 }) => {}
        Ok(PruneSummary { images, bytes }) => {
            tracing::info!(images, bytes, "removed unused images");
        }
        Err(error) => tracing::warn!(error = error as &dyn Error, "could not remove unused images"),
    }
    outcome.map_or(0, |removed| removed.bytes)
}
