//! Frees space on a file system without ending a container.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use mezzo_agent_disk::{Cleanup, FileSystem, Shortage};
use mezzo_agent_images::{Images, Recent};
use mezzo_builds::BuildTask;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::Disks;
use crate::sandbox::Sandboxes;

/// Maximum time to wait for removals that gain no space. Tasks keep writing meanwhile.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// Time between two checks whether the removal of sandboxes has finished.
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Time in which a running build notices a shortage, and removes the old steps of its cache.
const TRIMMING_TIME: Duration = Duration::from_secs(1);
/// Amount of the newest output that stays in a trimmed log: thousands of lines, and room for a live
/// reader's delay.
const LOG_TAIL_BYTES: u64 = 1 << 20;

pub(super) struct Cleaner<'a> {
    pub(super) disks: &'a Arc<Disks>,
    pub(super) sandboxes: &'a Sandboxes,
    pub(super) images: &'a Images,
    pub(super) file_system: &'a FileSystem,
    /// The deletions that have outlasted their steps. Each returns whether it has found data.
    pub(super) deletions: BTreeMap<Cleanup, JoinHandle<bool>>,
}

impl Cleaner<'_> {
    /// Deletes each kind of data for as long as that helps.
    pub(super) async fn run(&mut self) {
        for kind in Cleanup::ORDER {
            while let Some(before) = self.shortage() {
                let is_deleted = timeout(STEP_TIMEOUT, self.delete(kind, before)).await;
                if is_deleted == Ok(false) {
                    break;
                }

                self.commit_journal().await;
                let Some(now) = self.shortage() else { return };
                let persists = is_deleted.is_ok() && kind.outlasts(&now);
                if !now.is_smaller_than(&before) && !persists {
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
        let images = self.images.clone();

        match kind {
            Cleanup::OldCaches => self.delete_build_cache(kind, BuildTask::HANDOVER_TIME).await,
            Cleanup::RecentCaches => self.delete_build_cache(kind, Duration::ZERO).await,
            Cleanup::OldImages | Cleanup::OldReleases | Cleanup::RecentImages
                if !self.has_images() =>
            {
                false
            }
            Cleanup::OldImages => {
                self.delete_on_thread(kind, move || images.reclaim(bytes, Recent::Keep) > 0).await
            }
            // A built image has only a few files.
            Cleanup::OldReleases if shortage.missing.bytes == 0 => false,
            Cleanup::OldReleases => {
                self.delete_on_thread(kind, move || images.remove_old_release(bytes)).await
            }
            Cleanup::CachedSteps => self.wait_for_builds().await,
            Cleanup::Sandboxes => self.remove_sandboxes().await,
            Cleanup::Logs => shortage.missing.bytes > 0 && self.trim_logs(bytes).await,
            Cleanup::RecentImages => {
                self.delete_on_thread(kind, move || images.reclaim(bytes, Recent::Remove) > 0).await
            }
        }
    }

    async fn delete_build_cache(&mut self, kind: Cleanup, idle_time: Duration) -> bool {
        let disks = Arc::clone(self.disks);
        let device = self.file_system.device;
        self.delete_on_thread(kind, move || disks.volumes.delete_build_cache(device, idle_time))
            .await
    }

    fn has_images(&self) -> bool {
        let store = self.images.layers_dir().metadata();
        store.is_ok_and(|store| store.dev() == self.file_system.device)
    }

    /// Runs `delete`, or waits for the deletion of the same kind that has outlasted its step.
    async fn delete_on_thread(
        &mut self,
        kind: Cleanup,
        delete: impl FnOnce() -> bool + Send + 'static,
    ) -> bool {
        self.deletions.retain(|_, deletion| !deletion.is_finished());
        let is_deleted = self.deletions.entry(kind).or_insert_with(|| spawn_blocking(delete)).await;
        self.deletions.remove(&kind);
        is_deleted.unwrap_or(false)
    }

    /// Gives the running builds time to trim their caches. Returns false if no build runs.
    async fn wait_for_builds(&self) -> bool {
        let is_building = self.disks.volumes.is_building(self.file_system.device);
        let wait = async {
            while is_building && self.shortage().is_some_and(|shortage| !shortage.is_critical()) {
                sleep(REMOVAL_CHECK_INTERVAL).await;
            }
        };
        let _ = timeout(TRIMMING_TIME, wait).await;
        is_building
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
