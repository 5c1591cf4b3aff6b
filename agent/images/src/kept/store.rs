//! The records of the kept images, and the lifetime of their blobs. All methods block.
//!
//! A record is written after its blobs and deleted before them. A crash thus leaves at most blobs
//! without a record, which the next start deletes.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use mezzo_atomic_file::Draft;
use mezzo_builds::BuiltImage;
use mezzo_limits::Budget;
use mezzo_types::top_level_role;
use parking_lot::Mutex;

use super::blobs::{BlobId, KeptBlobs};
use super::error::KeepError;
use super::expendable::Expendable;
use super::image::KeptImage;
use crate::digest::Digest;
use crate::reference::Reference;
use crate::store::{StoreError, delete, list_directory, sync_directory};

/// Maximum number of blobs that the records name together, and for one top-level role. It bounds
/// the index and the list of images, which a limit on bytes does not. A blob counts once for each
/// image. At the total, only a role below an equal share can add images.
const BLOBS_MAX: usize = 400_000;
const BLOBS_PER_ROLE_MAX: usize = 100_000;

/// The directory of the records, within that of the store.
const RECORDS: &str = "images";

pub(crate) struct KeptStore {
    blobs: KeptBlobs,
    records: PathBuf,
    /// Also held while records are written and blobs are deleted, so that the disk changes in the
    /// same order. Readers of blobs do not need it.
    index: Mutex<Index>,
}

struct Index {
    images: BTreeMap<BuiltImage, KeptImage>,
    /// Number of images and intakes that need each blob.
    claims: HashMap<BlobId, usize>,
    /// Number of claims by top-level role.
    budget: Budget<String>,
    expendable: Expendable,
    /// The time at which the latest image was kept.
    kept_at: Option<Instant>,
}

impl KeptStore {
    /// Opens or creates the store in `directory`, and deletes the leftovers of a crash.
    pub(crate) fn open(directory: &Path) -> Result<KeptStore, StoreError> {
        let blobs = KeptBlobs::new(directory.join("blobs"));
        let records = directory.join(RECORDS);
        if !records.exists() || !blobs.directory().exists() {
            create_durably(blobs.directory())?;
            create_durably(&records)?;
        }

        let mut index = Index {
            images: BTreeMap::new(),
            claims: HashMap::new(),
            budget: Budget::shared(BLOBS_MAX, BLOBS_PER_ROLE_MAX),
            expendable: Expendable::default(),
            kept_at: None,
        };
        for path in list_directory(&records)? {
            let bytes = fs::read(&path).map_err(StoreError::io("read", &path))?;
            match serde_json::from_slice::<KeptImage>(&bytes) {
                Ok(image) if path == record_path(&records, image.name()) => index.insert(image),
                _ => {
                    tracing::warn!(path = %path.display(), "deleting a partial record of an image");
                    delete(&path);
                }
            }
        }

        for path in list_directory(blobs.directory())? {
            if BlobId::from_file_name(&path).is_none_or(|blob| !index.claims.contains_key(&blob)) {
                delete(&path);
            }
        }
        Ok(KeptStore { blobs, records, index: Mutex::new(index) })
    }

    /// Returns the images of the store in `directory`, which another process may have open.
    pub(super) fn recorded(directory: &Path) -> Vec<BuiltImage> {
        let paths = list_directory(&directory.join(RECORDS)).unwrap_or_default();
        let images = paths.iter().filter_map(|path| {
            let image: KeptImage = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
            Some(image.name().clone())
        });
        images.collect()
    }

    pub(crate) fn blobs(&self) -> &KeptBlobs {
        &self.blobs
    }

    /// Protects the present and future blobs of `image` until [`KeptStore::release`].
    pub(super) fn claim(&self, image: &KeptImage) -> Result<(), KeepError> {
        let mut index = self.index.lock();
        let role = budget_holder(image);
        if !index.budget.fits(&role, image.blob_ids().len()) {
            return Err(KeepError::TooManyBlobs { role });
        }
        index.claim(image);
        Ok(())
    }

    pub(super) fn release(&self, image: &KeptImage) {
        self.index.lock().release(image, &self.blobs);
    }

    /// Records an image whose blobs are claimed and written.
    pub(super) fn insert(&self, image: &KeptImage) -> Result<(), StoreError> {
        let mut index = self.index.lock();

        // Another intake may have added a shared blob, and not yet have synced its name.
        sync_directory(self.blobs.directory())?;
        let path = record_path(&self.records, image.name());
        let written = Draft::beside(&path).and_then(|mut draft| {
            draft.write_all(&serde_json::to_vec(image)?)?;
            draft.commit(&path)
        });
        written.map_err(StoreError::io("write", &path))?;

        index.kept_at = Some(Instant::now());
        index.expendable.withdraw(image.name());
        if !index.images.contains_key(image.name()) {
            index.insert(image.clone());
            tracing::info!(image = %image.name(), "keeping a built image");
        }
        Ok(())
    }

    pub(super) fn remove(&self, name: &BuiltImage) -> Result<(), StoreError> {
        self.remove_from(&mut self.index.lock(), name)
    }

    /// Replaces the expendable images. Returns whether the store has all of them.
    pub(super) fn set_expendable(
        &self,
        mut images: Vec<BuiltImage>,
        needed: Vec<Reference>,
    ) -> bool {
        let mut index = self.index.lock();
        let count = images.len();
        images.retain(|image| index.images.contains_key(image));

        let keeps_all = images.len() == count;
        index.expendable = Expendable::new(images, needed, Instant::now());
        keeps_all
    }

    /// Keeps an image from giving way until the next list, because it is needed again.
    pub(crate) fn protect(&self, image: &BuiltImage) {
        self.index.lock().expendable.withdraw(image);
    }

    /// Returns the images that current definitions have lately named.
    pub(crate) fn needed(&self) -> Vec<Reference> {
        self.index.lock().expendable.needed(Instant::now()).to_vec()
    }

    pub(crate) fn has_expendable(&self) -> bool {
        self.index.lock().expendable.oldest(Instant::now()).is_some()
    }

    /// Removes the oldest expendable image. Returns false if there is no such image.
    pub(crate) fn remove_expendable(&self) -> Result<bool, StoreError> {
        let mut index = self.index.lock();
        let Some(oldest) = index.expendable.oldest(Instant::now()).cloned() else {
            return Ok(false);
        };

        tracing::info!(image = %oldest, "the image of an old release gives way to new work");
        self.remove_from(&mut index, &oldest)?;
        Ok(true)
    }

    pub(crate) fn kept_at(&self) -> Option<Instant> {
        self.index.lock().kept_at
    }

    /// Returns the size of all images. A shared blob counts once.
    pub(crate) fn bytes(&self) -> u64 {
        let index = self.index.lock();
        let blobs = index.images.values().flat_map(KeptImage::blob_ids);
        HashMap::<BlobId, u64>::from_iter(blobs).into_values().sum()
    }

    /// Removes the images that have lost a blob, and returns the rest. Omits an image while the
    /// disk cannot read it, so that the scheduler does not count on this copy.
    pub(super) fn list(&self) -> Result<Vec<KeptImage>, StoreError> {
        let unreadable = self.blobs.unreadable();
        let mut index = self.index.lock();
        let mut incomplete = Vec::new();
        for (name, image) in &index.images {
            if !self.is_complete(image)? {
                incomplete.push(name.clone());
            }
        }

        for name in incomplete {
            tracing::warn!(image = %name, "the copy of a built image has lost a blob");
            self.remove_from(&mut index, &name)?;
        }

        let mut images = Vec::from_iter(index.images.values().cloned());
        images.retain(|image| !image.blob_ids().any(|(blob, _)| unreadable.contains(&blob)));
        Ok(images)
    }

    fn is_complete(&self, image: &KeptImage) -> Result<bool, StoreError> {
        for (blob, size_bytes) in image.blob_ids() {
            if !self.blobs.contains(blob, size_bytes)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn remove_from(&self, index: &mut Index, name: &BuiltImage) -> Result<(), StoreError> {
        index.expendable.withdraw(name);
        let path = record_path(&self.records, name);
        match fs::remove_file(&path) {
            Ok(()) => sync_directory(&self.records)?,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(StoreError::io("delete", &path)(error)),
        }

        if let Some(image) = index.images.remove(name) {
            index.release(&image, &self.blobs);
            tracing::info!(image = %name, "removed a built image");
        }
        Ok(())
    }
}

impl Index {
    fn insert(&mut self, image: KeptImage) {
        self.claim(&image);
        self.images.insert(image.name().clone(), image);
    }

    fn claim(&mut self, image: &KeptImage) {
        self.budget.take(&budget_holder(image), image.blob_ids().len());
        for (blob, _) in image.blob_ids() {
            *self.claims.entry(blob).or_default() += 1;
        }
    }

    /// Gives up the claims of `image`, and deletes the blobs that have no other claim.
    fn release(&mut self, image: &KeptImage, blobs: &KeptBlobs) {
        self.budget.release(&budget_holder(image), image.blob_ids().len());
        for (blob, _) in image.blob_ids() {
            match self.claims.get_mut(&blob) {
                Some(count) if *count > 1 => *count -= 1,
                _ => {
                    self.claims.remove(&blob);
                    delete(&blobs.path(blob));
                }
            }
        }
    }
}

fn budget_holder(image: &KeptImage) -> String {
    top_level_role(image.name().role()).to_owned()
}

fn record_path(records: &Path, name: &BuiltImage) -> PathBuf {
    records.join(Digest::of(name.to_string()).hex())
}

/// Creates a directory of the store. Syncs its name, and those of the store and of its parent.
fn create_durably(directory: &Path) -> Result<(), StoreError> {
    fs::create_dir_all(directory).map_err(StoreError::io("create", directory))?;
    for parent in directory.ancestors().skip(1).take(3) {
        sync_directory(parent)?;
    }
    Ok(())
}
