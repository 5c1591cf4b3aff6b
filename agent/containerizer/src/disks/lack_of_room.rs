//! Reports that a build or a pull has run out of space. The reserve is usually free again a moment
//! later, so that no shortage shows why releases fail.

use std::sync::Arc;
use std::time::{Duration, Instant};

use mezzo_agent_disk::{FileSystem, Space};
use mezzo_agent_images::{Images, SpaceSource, StoreUsage};
use mezzo_builds::working_room;
use mezzo_types::ProblemKind;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::Disks;
use super::monitor::measure_everything;
use super::occupancy::Occupancy;
use crate::problems::Problems;

/// Time for which the report stays if nothing changes. The work may just have been too large.
const REPORT_TIME: Duration = Duration::from_hours(1);
/// Maximum time for a failed build to end, and for the deletion of its files. Its client waits
/// for the report.
const SETTLING_TIME: Duration = Duration::from_secs(3);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The disk of the image store.
#[derive(Debug)]
pub(super) struct ImageDisk {
    pub(super) disks: Arc<Disks>,
    pub(super) file_system: Arc<FileSystem>,
}

impl SpaceSource for ImageDisk {
    fn delete_build_cache(&self, idle_time: Duration) -> bool {
        self.disks.volumes.delete_build_cache(self.file_system.device, idle_time)
    }

    fn report_lack_of_room(&self, store: StoreUsage) -> String {
        self.disks.note_lack_of_room();
        Occupancy::of(&self.disks, &self.file_system, store).to_string()
    }
}

/// Turns each lack of room into a problem of the machine, forever.
pub(crate) async fn report_lack_of_room(disks: Arc<Disks>, images: Images, problems: Problems) {
    let file_system = Arc::clone(disks.file_systems.of(&images.layers_dir()));
    let mut failures = disks.lacked_room_at.subscribe();

    while failures.changed().await.is_ok() {
        let _ = timeout(SETTLING_TIME, wait_for_failed_work(&disks, &file_system)).await;
        let Some(failed_at) = *failures.borrow_and_update() else { continue };

        measure_everything(&disks).await;
        let reported = occupancy(&disks, &images, &file_system).await;
        problems.set(ProblemKind::NoRoom, Some(reported.to_string()));

        let remedy = wait_for_remedy(&disks, &images, &file_system, failed_at, &reported);
        tokio::select! {
            _ = timeout(REPORT_TIME, remedy) => problems.set(ProblemKind::NoRoom, None),
            _ = failures.changed() => failures.mark_changed(),
        }
    }
}

async fn occupancy(disks: &Disks, images: &Images, file_system: &FileSystem) -> Occupancy {
    let images = images.clone();
    let store = spawn_blocking(move || images.usage()).await.unwrap_or_default();
    Occupancy::of(disks, file_system, store)
}

/// Returns when the files of the failed work no longer distort the account.
async fn wait_for_failed_work(disks: &Disks, file_system: &FileSystem) {
    loop {
        sleep(CHECK_INTERVAL).await;
        if !disks.volumes.is_building(file_system.device) && !disks.volumes.is_removing() {
            return;
        }
    }
}

/// Returns when a later image has fit, or a user has freed a fair amount of space.
async fn wait_for_remedy(
    disks: &Disks,
    images: &Images,
    file_system: &FileSystem,
    failed_at: Instant,
    reported: &Occupancy,
) {
    let Ok(before) = Space::of(&file_system.path) else { return };
    let room_bytes = working_room(before.total.bytes);
    // The agent may yet delete the failed build's own files, which is no remedy on a tight disk.
    let tight_bytes = disks.options.reserve.amount(before).bytes.saturating_add(room_bytes);
    let enough_bytes = before.free.bytes.max(tight_bytes).saturating_add(room_bytes);

    loop {
        sleep(CHECK_INTERVAL).await;
        // The failed build's files may also stay, and hide the space that a user has freed.
        let lasting_bytes = occupancy(disks, images, file_system).await.lasting_bytes();
        let has_deleted = reported.lasting_bytes().saturating_sub(lasting_bytes) >= room_bytes;

        let images = images.clone();
        let kept_at = spawn_blocking(move || images.kept_at()).await.unwrap_or_default();
        let has_room = Space::of(&file_system.path).is_ok_and(|now| now.free.bytes >= enough_bytes);
        if has_deleted || has_room || kept_at > Some(failed_at) {
            return;
        }
    }
}
