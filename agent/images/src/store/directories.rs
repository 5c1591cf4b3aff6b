//! Cached directories, which containers mount. They are indexed and collected like cached files,
//! but their leases are stored.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::paths::TemporaryPath;
use super::{CacheError, CachedFile, ImageStore, StoreError};
use crate::digest::Digest;

impl ImageStore {
    pub(crate) fn hold_directory<E>(
        &self,
        holder: &str,
        key: &str,
        is_cancelled: &dyn Fn() -> bool,
        fill: impl FnOnce(&Path) -> Result<u64, E>,
    ) -> Result<PathBuf, CacheError<E>> {
        let key = Digest::of(format!("directory {key}"));
        let directory = self.find_or_create(key, is_cancelled, || self.create_directory(fill))?;
        let path = directory.path();
        let path = path.canonicalize().map_err(StoreError::io("resolve", path))?;
        let mut index = self.index.lock();
        index.directory_leases.insert(holder.to_owned(), (key, directory.clone()));
        let batch = index.use_file(key, &directory);
        self.write_lease(holder, index, batch)?;
        Ok(path)
    }

    fn create_directory<E>(
        &self,
        fill: impl FnOnce(&Path) -> Result<u64, E>,
    ) -> Result<CachedFile, CacheError<E>> {
        let number = self.file_numbers.next();
        let path = self.paths.file(number);
        let partial = TemporaryPath::of(&path);
        fs::create_dir(&partial.path).map_err(StoreError::io("create", &partial.path))?;
        let size_bytes = fill(&partial.path).map_err(CacheError::Fill)?;
        // A leased directory cannot be collected, so it must not occupy the reserve of free space.
        if !self.ensure_free_space(1, 0)? {
            return Err(StoreError::io("keep", &path)(ErrorKind::StorageFull).into());
        }
        partial.publish(&path)?;
        Ok(CachedFile::new(number, path, size_bytes))
    }
}
