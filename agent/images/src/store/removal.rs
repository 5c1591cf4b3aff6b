//! Takes entries out of the index under its lock, and deletes their data afterwards.

use std::collections::BinaryHeap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mezzo_builds::EXPENDABLE_LEASE;
use mezzo_store::Batch;
use parking_lot::MutexGuard;

use super::blobs::Origin;
use super::index::{ImageEntry, Index, is_leased, now_micros};
use super::paths::{TemporaryPath, delete, sync_directory};
use super::records::{FILES, IMAGES, LAYERS, USES};
use super::retention::Age;
use super::{ImageStore, PruneSummary, Recent, StoreError};
use crate::digest::Digest;
use crate::image::ImageKey;
use crate::reference::Reference;

/// Time after which a scheduler has listed a new definition's image as needed.
const LISTING_TIME: Duration = Duration::from_secs(EXPENDABLE_LEASE.as_secs() / 2);
/// Time for which the blobs and layers of unfinished pulls are kept, so that a restarted task can
/// resume its pull.
const LEFTOVER_MICROS: u64 = 3600 * 1_000_000;

/// If the index has more blobs or more layers than this, garbage collection removes the data left
/// by unfinished pulls without waiting for it to expire. This bounds the index's memory.
const LEFTOVER_THRESHOLD: usize = 50_000;

/// Number of images, or of cached files, beyond which the oldest are removed. It bounds the index's
/// memory.
const IMAGES_MAX: usize = 1_000;
const FILES_MAX: usize = 50_000;

/// Maximum RAM for the metadata of all unused images. A thousand typical images need less than a
/// quarter of this limit.
const UNUSED_BYTES_MAX: usize = 64 << 20;

enum Candidate {
    Image(ImageKey),
    File(Digest),
}

/// Entries that were taken out of the index, and whose data must be deleted.
pub(super) struct Removal<'a> {
    store: &'a ImageStore,
    pub(super) index: MutexGuard<'a, Index>,
    pub(super) batch: Batch,
    layers: Vec<PathBuf>,
    blobs: Vec<PathBuf>,
    files: Vec<PathBuf>,
    removed: PruneSummary,
}

impl Removal<'_> {
    pub(super) fn new(store: &ImageStore) -> Removal<'_> {
        Removal {
            store,
            index: store.index.lock(),
            batch: Batch::new(),
            layers: Vec::new(),
            blobs: Vec::new(),
            files: Vec::new(),
            removed: PruneSummary::default(),
        }
    }

    pub(super) fn remove_leftovers(&mut self, is_short_of_space: bool) {
        let Index { blobs, layers, .. } = &*self.index;
        let remove_all = is_short_of_space || blobs.len().max(layers.len()) > LEFTOVER_THRESHOLD;
        let expiry = now_micros().saturating_sub(LEFTOVER_MICROS);
        let is_due = |last_used_micros| remove_all || last_used_micros < expiry;

        let blobs = blobs.iter().filter(|(_, entry)| is_due(entry.last_used_micros));
        let blobs = Vec::from_iter(blobs.map(|(origin, _)| *origin));
        let layers = layers.iter().filter(|(_, entry)| is_due(entry.last_used_micros));
        let layers = Vec::from_iter(layers.map(|(chain_id, _)| *chain_id));

        for origin in blobs {
            self.remove_blob(origin);
        }
        for chain_id in layers {
            self.remove_layer(chain_id);
        }
    }

    /// Limits the RAM that the metadata of unused images takes, by removing images until the total
    /// is within [`UNUSED_BYTES_MAX`]. The images with the largest metadata go first, so that a
    /// tenant who pulls images with huge configurations cannot evict other tenants' images. Images
    /// that are excluded from garbage collection count towards the total, but are never removed.
    pub(super) fn remove_largest_in_memory(&mut self, excluded: &[Reference]) {
        let contents = self.index.images.values().map(|entry| &entry.content);
        let unused = contents.filter(|content| !is_leased(content));
        let mut bytes: usize = unused.map(|content| content.memory_bytes).sum();
        if bytes <= UNUSED_BYTES_MAX {
            return;
        }

        let images = self.removable_images(excluded);
        let mut candidates = BinaryHeap::from_iter(
            images.map(|(key, entry)| (entry.content.memory_bytes, key.clone())),
        );
        while bytes > UNUSED_BYTES_MAX
            && let Some((size, key)) = candidates.pop()
        {
            self.remove_image(&key);
            bytes -= size;
        }
    }

    /// Returns the images that garbage collection may remove: those that are not in use, and are
    /// listed neither in the configuration's `excluded_images` nor in `excluded`.
    fn removable_images(
        &mut self,
        excluded: &[Reference],
    ) -> impl Iterator<Item = (&ImageKey, &ImageEntry)> {
        let excluded = self.keys_of(self.store.excluded.iter().chain(excluded));
        let images = self.index.images.iter();
        images.filter(move |(key, entry)| !is_leased(&entry.content) && !excluded.contains(key))
    }

    fn keys_of<'r>(&mut self, images: impl Iterator<Item = &'r Reference>) -> Vec<ImageKey> {
        images.filter_map(|image| Some(self.index.find(image)?.content.key.clone())).collect()
    }

    /// Removes the expired images and cached files, and then further ones until `missing_bytes` are
    /// freed.
    pub(super) fn remove_least_recently_used(
        &mut self,
        missing_bytes: u64,
        recent: Recent,
        needed: &[Reference],
        excluded: &[Reference],
    ) {
        let needed = self.keys_of(needed.iter());
        let Index { images, files, .. } = &*self.index;
        let is_crowded = images.len() > IMAGES_MAX || files.len() > FILES_MAX;
        let is_due = |age, freed_bytes| match age {
            Age::Expired => true,
            Age::Recent if recent == Recent::Keep => false,
            Age::Old | Age::Recent => freed_bytes < missing_bytes,
        };

        let listed_micros = now_micros().saturating_sub(LISTING_TIME.as_micros() as u64);
        let candidates = self.candidates(excluded, |age| is_crowded || is_due(age, 0));
        for (age, last_used_micros, candidate) in candidates {
            let is_spared = recent == Recent::KeepNewest && last_used_micros > listed_micros;
            let is_due = !is_spared && is_due(age, self.removed.bytes);
            match candidate {
                Candidate::Image(key)
                    if (is_due && !needed.contains(&key))
                        || self.index.images.len() > IMAGES_MAX =>
                {
                    self.remove_image(&key);
                }
                Candidate::File(key) if is_due || self.index.files.len() > FILES_MAX => {
                    self.remove_file(key);
                }
                _ => {}
            }
        }
    }

    /// Returns the unused images and cached files with their age and their last use, in the order
    /// of their removal.
    fn candidates(
        &mut self,
        excluded: &[Reference],
        include: impl Fn(Age) -> bool,
    ) -> Vec<(Age, u64, Candidate)> {
        let retention = self.store.retention.at_uptime(self.store.opened_at.elapsed());
        let now = now_micros();
        let since = |micros| Duration::from_micros(now.saturating_sub(micros));

        let mut candidates = Vec::new();
        for (key, entry) in self.removable_images(excluded) {
            let age = retention.age_of_image(since(entry.last_used_micros), entry.successors);
            if include(age) {
                candidates.push((age, entry.last_used_micros, Candidate::Image(key.clone())));
            }
        }
        for (key, entry) in &self.index.files {
            let age = retention.age_of_file(since(entry.last_used_micros));
            if include(age) && !entry.file.is_leased() {
                candidates.push((age, entry.last_used_micros, Candidate::File(*key)));
            }
        }

        candidates.sort_by_key(|(age, last_used_micros, _)| (*age, *last_used_micros));
        candidates
    }

    /// Removes an image, and the layers that only this image uses. The caller must have checked
    /// that the image is not in use.
    pub(super) fn remove_image(&mut self, key: &ImageKey) {
        let Some(entry) = self.index.images.remove(key) else { return };
        let layers = Vec::from_iter(entry.content.layers.iter().map(|layer| layer.chain_id));
        drop(entry);

        self.batch.add_delete(IMAGES, key.to_string());
        self.batch.add_delete(USES, key.to_string());
        self.removed.images += 1;
        for chain_id in layers {
            self.remove_layer(chain_id);
        }
    }

    /// Removes a cached file. The caller must have checked that the file is not in use.
    fn remove_file(&mut self, key: Digest) {
        let Some(entry) = self.index.files.remove(&key) else { return };
        self.batch.add_delete(FILES, key.to_string());
        self.removed.bytes += entry.file.size_bytes();
        self.files.push(entry.file.path().to_owned());
    }

    /// Removes a layer, unless an image or a pull uses it.
    pub(super) fn remove_layer(&mut self, chain_id: Digest) {
        if self.index.layers.get(&chain_id).is_some_and(|entry| !is_leased(&entry.layer))
            && let Some(entry) = self.index.layers.remove(&chain_id)
        {
            self.batch.add_delete(LAYERS, chain_id.to_string());
            self.removed.bytes += entry.layer.size_bytes;
            self.layers.push(self.store.paths.layer(entry.layer.number));
        }
    }

    /// Removes a blob, unless a pull uses it.
    pub(super) fn remove_blob(&mut self, origin: Origin) {
        if self.index.blobs.get(&origin).is_some_and(|entry| !is_leased(&entry.blob))
            && let Some(entry) = self.index.blobs.remove(&origin)
            && let Some(file) = Arc::into_inner(entry.blob)
        {
            self.blobs.push(file.into_inner().path().to_owned());
        }
    }

    /// Completes the removal: deletes the entries' database records, unlocks the index, and then
    /// deletes their files.
    pub(super) fn finish(self) -> Result<PruneSummary, StoreError> {
        let Removal { store, index, batch, layers, blobs, files, mut removed } = self;
        let written = if batch.is_empty() { Ok(()) } else { store.records.write(batch) };
        drop(index);

        removed.bytes += blobs.iter().flat_map(fs::metadata).map(|blob| blob.len()).sum::<u64>();
        let (directories, files): (Vec<_>, Vec<_>) =
            files.into_iter().partition(|path| path.is_dir());
        for path in blobs.iter().chain(&files) {
            delete(path);
        }
        delete_directories(&store.paths.layers, &layers)?;
        delete_directories(&store.paths.files, &directories)?;

        written?;
        Ok(removed)
    }
}

/// Deletes directories of `parent`. A crash can undo the deletion of a database record, and that
/// record must then not point to a half-deleted directory. So this function renames the
/// directories, and syncs the renames, before it deletes any content. Syncing the database instead
/// could block forever on a full disk.
fn delete_directories(parent: &Path, directories: &[PathBuf]) -> Result<(), StoreError> {
    if directories.is_empty() {
        return Ok(());
    }

    let retired = Vec::from_iter(directories.iter().map(|path| TemporaryPath::retire(path)));
    sync_directory(parent)?;

    tracing::debug!(
        ?parent,
        count = directories.len(),
        "deleting unused image layers or cached directories"
    );
    for partial in retired {
        // Dropping a temporary path deletes it.
        drop(partial?);
    }
    Ok(())
}
