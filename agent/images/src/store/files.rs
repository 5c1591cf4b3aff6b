//! The cache for files that the fetcher downloads for tasks.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mezzo_store::Batch;

use super::index::{FileEntry, Index, is_leased, now_micros};
use super::paths::TemporaryPath;
use super::records::{FILES, FileRecord, encode};
use super::{CacheError, ImageStore, StoreError};
use crate::digest::Digest;

/// Interval at which a caller checks for its own cancellation while it waits for another caller's
/// download. The end of the download wakes the caller immediately.
const CANCEL_CHECK: Duration = Duration::from_millis(250);

/// A complete file in the cache. Garbage collection keeps it while this value or a clone exists.
#[derive(Debug, Clone)]
pub struct CachedFile(Arc<StoredFile>);

#[derive(Debug)]
struct StoredFile {
    number: u64,
    path: PathBuf,
    size_bytes: u64,
}

impl CachedFile {
    pub(super) fn new(number: u64, path: PathBuf, size_bytes: u64) -> CachedFile {
        CachedFile(Arc::new(StoredFile { number, path, size_bytes }))
    }

    /// Opens the file for reading, at its start.
    ///
    /// # Errors
    /// Fails if the disk fails or the process has too many open files.
    pub fn open(&self) -> io::Result<File> {
        File::open(self.path())
    }

    /// Returns the length of the file.
    pub fn size_bytes(&self) -> u64 {
        self.0.size_bytes
    }

    pub(super) fn path(&self) -> &Path {
        &self.0.path
    }

    pub(super) fn is_leased(&self) -> bool {
        is_leased(&self.0)
    }
}

/// A guard that lets only one caller write the cached file of a key. Dropping it wakes the callers
/// that wait for the key.
struct WriteGuard<'a> {
    store: &'a ImageStore,
    key: Digest,
}

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        self.store.index.lock().filling.remove(&self.key);
        self.store.filled.notify_all();
    }
}

impl ImageStore {
    pub(crate) fn cached_file<E>(
        &self,
        key: &str,
        is_cancelled: &dyn Fn() -> bool,
        fill: impl FnOnce(&File) -> Result<(), E>,
    ) -> Result<CachedFile, CacheError<E>> {
        // Keep only a digest of the key, because a key is typically a URL, which may contain a
        // token.
        self.find_or_create(Digest::of(key), is_cancelled, || self.create_file(fill))
    }

    /// Returns the file or directory of `key`. Only one caller at a time runs `create` for a
    /// missing key.
    pub(super) fn find_or_create<E>(
        &self,
        key: Digest,
        is_cancelled: &dyn Fn() -> bool,
        create: impl FnOnce() -> Result<CachedFile, CacheError<E>>,
    ) -> Result<CachedFile, CacheError<E>> {
        let _filling = loop {
            let mut index = self.index.lock();
            if let Some(file) = index.files.get(&key).map(|entry| entry.file.clone()) {
                self.records.write(index.use_file(key, &file)).map_err(StoreError::from)?;
                return Ok(file);
            }
            if index.filling.insert(key) {
                break WriteGuard { store: self, key };
            }

            // Another thread is creating this file.
            self.filled.wait_for(&mut index, CANCEL_CHECK);
            drop(index);
            if is_cancelled() {
                return Err(CacheError::Cancelled);
            }
        };

        self.collect(0);
        let file = create()?;

        let mut index = self.index.lock();
        self.records.write(index.use_file(key, &file)).map_err(StoreError::from)?;
        drop(index);
        self.collect(0);
        Ok(file)
    }

    pub(crate) fn cached_file_bytes(&self) -> u64 {
        self.index.lock().files.values().map(|entry| entry.file.size_bytes()).sum()
    }

    fn create_file<E>(
        &self,
        fill: impl FnOnce(&File) -> Result<(), E>,
    ) -> Result<CachedFile, CacheError<E>> {
        let number = self.file_numbers.next();
        let path = self.paths.file(number);
        let partial = TemporaryPath::of(&path);
        let file =
            File::create_new(&partial.path).map_err(StoreError::io("create", &partial.path))?;

        fill(&file).map_err(CacheError::Fill)?;
        let synced = file.sync_all().and_then(|()| file.metadata());
        let metadata = synced.map_err(StoreError::io("sync", &partial.path))?;

        // The rename needs no sync. If a power loss undoes it, the store finds no file when it is
        // next opened, and deletes the file's record.
        partial.publish(&path)?;
        Ok(CachedFile::new(number, path, metadata.len()))
    }
}

impl Index {
    /// Enters `file` as just used, and returns the write of its record.
    pub(super) fn use_file(&mut self, key: Digest, file: &CachedFile) -> Batch {
        let last_used_micros = now_micros();
        self.files.insert(key, FileEntry { file: file.clone(), last_used_micros });
        let leases = self.directory_leases.iter().filter(|(_, (held, _))| *held == key);
        let holders = leases.map(|(holder, _)| holder.clone()).collect();
        let StoredFile { number, size_bytes, .. } = *file.0;
        let record = FileRecord { number, size_bytes, last_used_micros, holders };
        Batch::new().put(FILES, key.to_string(), encode(&record))
    }
}
