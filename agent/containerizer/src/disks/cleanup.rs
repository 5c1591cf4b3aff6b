//! Frees space on a file system without ending a container.

use std::cmp::Reverse;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use mezzo_agent_disk::{Cleanup, FileSystem, Shortage};
use mezzo_agent_images::{Images, Recent};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::Disks;
use crate::sandbox::Sandboxes;

/// Maximum time to wait for removals that gain no space. Tasks keep writing meanwhile.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// Time between two checks whether the removal of sandboxes has finished.
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Amount of the newest output that stays in a trimmed log: thousands of lines, and room for a live
/// reader's delay.
const LOG_TAIL_BYTES: u64 = 1 << 20;

pub(super) struct Cleaner<'a> {
    pub(super) disks: &'a Arc<Disks>,
    pub(super) sandboxes: &'a Sandboxes,
    pub(super) images: &'a Images,
    pub(super) file_system: &'a FileSystem,
    /// A removal of images that has outlasted its step, with the freed bytes as its result.
    pub(super) image_removal: Option<JoinHandle<u64>>,
    /// A deletion of a build cache that has outlasted its step.
    pub(super) cache_deletion: Option<JoinHandle<bool>>,
}

impl Cleaner<'_> {
    /// Deletes each kind of data for as long as that reduces the shortage.
    pub(super) async fn run(&mut self) {
        for kind in Cleanup::ORDER {
            while let Some(before) = self.shortage() {
                if timeout(STEP_TIMEOUT, self.delete(kind, before)).await == Ok(false) {
                    break;
                }
                self.commit_journal().await;
                if self.shortage().is_some_and(|now| !now.is_smaller_than(&before)) {
                    break;
                }
            }
        }
    }

    fn shortage(&self) -> Option<Shortage> {
        self.disks.options.reserve.shortage(&self.file_system.path)
    }

    /// Returns false if there certainly was nothing to delete.
    async fn delete(&mut self, kind: Cleanup, shortage: Shortage) -> bool {
        // The surplus covers the writes that happen meanwhile, and a shortage of inodes alone.
        let bytes = (shortage.missing + shortage.space.negligible()).bytes;
        match kind {
            Cleanup::OldImages => self.remove_images(bytes, Recent::Keep).await,
            Cleanup::BuildCaches => self.delete_build_cache().await,
            Cleanup::Sandboxes => self.remove_sandboxes().await,
            Cleanup::Logs => shortage.missing.bytes > 0 && self.trim_logs(bytes).await,
            Cleanup::RecentImages => self.remove_images(bytes, Recent::Remove).await,
        }
    }

    async fn remove_images(&mut self, bytes: u64, recent: Recent) -> bool {
        let store = self.images.layers_dir().metadata();
        if !store.is_ok_and(|store| store.dev() == self.file_system.device) {
            return false;
        }
        self.image_removal.take_if(|removal| removal.is_finished());
        let images = self.images.clone();
        let start = || spawn_blocking(move || images.reclaim(bytes, recent));
        let freed_bytes = self.image_removal.get_or_insert_with(start).await;
        self.image_removal = None;
        freed_bytes.is_ok_and(|bytes| bytes > 0)
    }

    async fn delete_build_cache(&mut self) -> bool {
        self.cache_deletion.take_if(|deletion| deletion.is_finished());
        let disks = Arc::clone(self.disks);
        let device = self.file_system.device;

        let start =
            || spawn_blocking(move || disks.volumes.delete_build_cache(device, Duration::ZERO));
        let is_deleted = self.cache_deletion.get_or_insert_with(start).await;
        self.cache_deletion = None;
        is_deleted.unwrap_or(false)
    }

    /// Always returns true, because the collector also removes sandboxes without being asked.
    async fn remove_sandboxes(&self) -> bool {
        self.sandboxes.free_reserve(self.disks.options.reserve);
        while self.sandboxes.removals().pending > 0 && self.shortage().is_some() {
            sleep(REMOVAL_CHECK_INTERVAL).await;
        }
        true
    }

    /// Trims the largest logs first.
    async fn trim_logs(&self, bytes: u64) -> bool {
        let mut accounts = self.disks.accounts();
        let device = self.file_system.device;
        accounts.retain(|account| account.log_bytes(device) > LOG_TAIL_BYTES);
        accounts.sort_by_cached_key(|account| Reverse(account.log_bytes(device)));

        let mut freed_bytes: u64 = 0;
        for account in accounts {
            let trimmed = self.sandboxes.trim_logs(&account.id, LOG_TAIL_BYTES).await;
            freed_bytes = freed_bytes.saturating_add(trimmed);
            if freed_bytes >= bytes {
                break;
            }
        }
        freed_bytes > 0
    }

    /// Syncs a directory, because ext4 reports the blocks of deleted files as free only after its
    /// next commit.
    async fn commit_journal(&self) {
        let path = self.file_system.path.clone();
        // After a failure, the space appears a few seconds later.
        let _ = timeout(STEP_TIMEOUT, spawn_blocking(|| File::open(path)?.sync_all())).await;
    }
}
