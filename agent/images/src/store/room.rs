//! Makes room for an image that arrives. Data gives way in the order of the agent's other cleanups:
//! old build caches, old unpacked images, old releases, recent caches, and recent images.

use std::error::Error;
use std::time::Duration;

use mezzo_builds::{BuildTask, working_room};

use super::paths::sync_directory;
use super::{ImageStore, Recent, StoreError, StoreUsage};

impl ImageStore {
    /// Makes room for writing `bytes`. Returns whether they fit, with `spared_bytes` left over.
    pub(super) fn ensure_free_space(
        &self,
        bytes: u64,
        spared_bytes: u64,
    ) -> Result<bool, StoreError> {
        let needed_bytes = bytes.saturating_add(spared_bytes);
        if self.retention.missing_bytes(self.space()?, needed_bytes) > 0 {
            self.collect(needed_bytes);
        }

        // Old releases would otherwise fill the disk up to the reserve, and leave no build room.
        while self.kept.has_expendable() {
            let space = self.space()?;
            let wanted_bytes = self.disk_reserve_bytes.saturating_add(working_room(space.total));
            let missing_bytes = wanted_bytes.saturating_add(bytes).saturating_sub(space.available);
            if missing_bytes == 0 || !self.free_old_data(missing_bytes) {
                break;
            }
            sync_directory(&self.paths.layers)?;
        }

        while let missing_bytes @ 1.. = needed_bytes.saturating_sub(self.space()?.usable()) {
            let is_freed = self.free_old_data(missing_bytes)
                || self.delete_build_cache(Duration::ZERO)
                || self.reclaim(missing_bytes, Recent::Remove) > 0;
            if !is_freed {
                return Ok(false);
            }
            // ext4 reports the blocks of deleted files as free only after its next commit.
            sync_directory(&self.paths.layers)?;
        }
        Ok(true)
    }

    /// Removes the oldest expendable image, unless unused images that can be pulled again free some
    /// of the missing `bytes`. Returns whether an image was removed.
    pub(crate) fn remove_old_release(&self, bytes: u64) -> bool {
        if self.kept.has_expendable() && self.reclaim_unneeded(bytes) > 0 {
            return true;
        }

        self.kept.remove_expendable().unwrap_or_else(|error| {
            tracing::warn!(error = &error as &dyn Error, "could not remove an old release's image");
            false
        })
    }

    pub(crate) fn usage(&self) -> StoreUsage {
        let layers = self.index.lock().layers.values().map(|entry| entry.layer.size_bytes).sum();
        let unpacked_bytes = self.cached_file_bytes().saturating_add(layers);
        StoreUsage { kept_bytes: self.kept.bytes(), unpacked_bytes }
    }

    /// Returns whether so little is free that data may just have given way to the reserve.
    pub(crate) fn is_nearly_full(&self) -> bool {
        let Ok(space) = self.space() else { return false };
        let reserve_bytes = self.disk_reserve_bytes;
        reserve_bytes > 0
            && space.available < reserve_bytes.saturating_add(working_room(space.total))
    }

    /// Notes that an image has not fit, and returns the advice for its error.
    pub(crate) fn report_lack_of_room(&self) -> String {
        match &self.space_source {
            Some(source) => source.report_lack_of_room(self.usage()),
            None => "free some space".to_owned(),
        }
    }

    /// Deletes some data that no current app needs. Returns false if no such data is left.
    fn free_old_data(&self, bytes: u64) -> bool {
        self.delete_build_cache(BuildTask::HANDOVER_TIME)
            || self.reclaim(bytes, Recent::Keep) > 0
            || self.remove_old_release(bytes)
    }

    fn delete_build_cache(&self, idle_time: Duration) -> bool {
        self.space_source.as_ref().is_some_and(|source| source.delete_build_cache(idle_time))
    }
}
