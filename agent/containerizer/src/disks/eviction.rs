//! Keeps the agent's reserve free: deletes data, then refuses launches, and then stops the
//! containers that grow.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use mezzo_agent_disk::{FileSystem, Footprint, Growth, RELEASE_TIME, Shortage, Space, Usage};
use mezzo_agent_images::{Images, StoreUsage};
use mezzo_types::{ContainerId, ProblemKind};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::account::{Measurement, State};
use super::breach::megabytes;
use super::cleanup::Cleaner;
use super::monitor::measure_everything;
use super::occupancy::Occupancy;
use super::{Disks, Reserve};
use crate::problems::Problems;
use crate::sandbox::Sandboxes;

/// Assumed highest speed of all tasks together, per second. The free space is checked before they
/// can reach the reserve.
const WRITE_SPEED: Usage = Usage { bytes: 4 << 30, inodes: 200_000 };
/// Shortest time between two checks of the free space.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Time between two searches for a victim while a shortage does not get worse.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Time for which the reserve must stay free before launches are accepted again. Each change goes
/// to all schedulers.
const RECOVERY_TIME: Duration = Duration::from_secs(3);
/// Maximum time to wait for the size of the image store.
const STORE_TIMEOUT: Duration = Duration::from_millis(500);

/// Watches the file systems that the agent needs, forever.
pub(crate) async fn keep_reserve(
    disks: Arc<Disks>,
    sandboxes: Sandboxes,
    images: Images,
    problems: Problems,
) {
    if disks.options.reserve == Reserve::Bytes(0) {
        return;
    }

    let refusals = Refusals { problems, shortages: Mutex::default() };
    let disks = &disks;
    let sandboxes = &sandboxes;
    let images = &images;
    let mut guards = Vec::new();
    for file_system in disks.file_systems.needed_by_agent() {
        let cleaner = Cleaner { disks, sandboxes, images, file_system, deletions: BTreeMap::new() };
        guards.push(Guard { disks, images, file_system, refusals: &refusals }.run(cleaner));
    }
    join_all(guards).await;
}

/// The file systems because of which the agent refuses launches.
struct Refusals {
    problems: Problems,
    /// Each shortage, with the first account of its disk. Later figures would keep changing.
    shortages: Mutex<BTreeMap<PathBuf, (Shortage, Option<Occupancy>)>>,
}

impl Refusals {
    fn begin(&self, path: &Path, shortage: Shortage, occupancy: Option<Occupancy>) {
        let mut shortages = self.shortages.lock();
        let earlier = shortages.remove(path);
        if earlier.is_none() {
            tracing::warn!(?path, missing = ?shortage.missing, "less than --disk-reserve is free; refusing new tasks");
        }

        let occupancy = earlier.and_then(|(_, occupancy)| occupancy).or(occupancy);
        shortages.insert(path.to_owned(), (shortage, occupancy));
        drop(shortages);
        self.report();
    }

    fn end(&self, path: &Path) {
        if self.shortages.lock().remove(path).is_some() {
            tracing::info!(?path, "--disk-reserve is free again");
        }
        self.report();
    }

    fn report(&self) {
        let shortages = self.shortages.lock();
        let message = shortages.first_key_value().map(|(path, (shortage, occupancy))| {
            let advice = occupancy.as_ref().map_or("free space".to_owned(), Occupancy::to_string);
            format!("the disk of {} has {shortage} (--disk-reserve); {advice}", path.display())
        });
        self.problems.set(ProblemKind::Disk, message);
    }
}

/// Keeps the reserve of one file system.
struct Guard<'a> {
    disks: &'a Disks,
    images: &'a Images,
    file_system: &'a FileSystem,
    refusals: &'a Refusals,
}

impl<'a> Guard<'a> {
    async fn run(self, mut cleaner: Cleaner<'a>) {
        // A refusal must not lapse because the agent restarts.
        if let Some(shortage) = self.shortage() {
            self.refusals.begin(&self.file_system.path, shortage, None);
        }

        loop {
            while let Some(shortage) = self.shortage() {
                tokio::select! {
                    () = self.relieve(shortage, &mut cleaner) => {}
                    () = self.limit_grace_periods() => {}
                }
                self.advance_baselines();
                self.wait_until(RECOVERY_TIME, |shortage| shortage.is_some()).await;
            }

            self.refusals.end(&self.file_system.path);
            self.advance_baselines();
            // Other programs can fill the disk of an agent without containers, but that is not
            // urgent.
            let _ = timeout(self.disks.options.interval, self.disks.wait_for_container()).await;
            sleep(self.time_to_reserve()).await;
        }
    }

    /// Returns when the reserve is free.
    async fn relieve(&self, onset: Shortage, cleaner: &mut Cleaner<'a>) {
        let before = self.footprints(&onset, |state| state.before_shortage);
        let Some(shortage) = self.measure().await else { return };
        let mut growth =
            Growth::new(&shortage, &before, self.footprints(&shortage, |state| state.latest));

        loop {
            cleaner.run().await;
            let Some(remaining) = self.shortage() else { return };
            self.refuse_launches(remaining).await;

            // Measure even if nothing was deleted: the cleanup can take seconds, and growth shows
            // only between two measurements.
            let Some(shortage) = self.measure().await else { return };
            let now = Instant::now();
            growth.observe(now, self.footprints(&shortage, |state| state.latest));
            if let Some((id, added)) = growth.victim(now, &shortage) {
                self.evict(id, added);
                continue;
            }

            // On a full disk, growth no longer shows in the free space.
            let is_full = shortage.space.negligible().exceeds(shortage.space.free);
            let is_urgent = is_full || growth.awaits_release(now);
            let delay = if is_urgent { RELEASE_TIME } else { RETRY_INTERVAL };
            let worse = remaining.missing + remaining.space.negligible();
            self.wait_until(delay, |now| now.is_none_or(|now| now.missing.exceeds(worse))).await;

            // The cleanup needs the current sizes of the logs.
            let Some(shortage) = self.measure().await else { return };
            growth.observe(Instant::now(), self.footprints(&shortage, |state| state.latest));
        }
    }

    async fn refuse_launches(&self, shortage: Shortage) {
        let mut store = StoreUsage::default();
        if self.disks.file_systems.of(&self.images.layers_dir()).device == self.file_system.device {
            // The store may be waiting for the disk, while a container keeps writing.
            let images = self.images.clone();
            let usage = timeout(STORE_TIMEOUT, spawn_blocking(move || images.usage())).await;
            store = usage.ok().and_then(Result::ok).unwrap_or_default();
        }

        let occupancy = Occupancy::of(self.disks, self.file_system, store);
        self.refusals.begin(&self.file_system.path, shortage, Some(occupancy));
    }

    /// Kills the containers that are stopping because of their disk usage whenever the shortage is
    /// critical. Never returns, and waits for nothing that a task can delay.
    async fn limit_grace_periods(&self) {
        loop {
            if self.shortage().is_some_and(|shortage| shortage.is_critical()) {
                self.note_failed_build();
                for account in &self.disks.accounts() {
                    account.breach.end_grace_period();
                }
            }
            sleep(CHECK_INTERVAL_MIN).await;
        }
    }

    fn evict(&self, id: &ContainerId, added: Usage) {
        let Some(account) = self.disks.account(id) else { return };
        let path = &self.file_system.path;
        tracing::warn!(?path, container = %id, ?added, "less than --disk-reserve is free; ending a container");
        self.disks.evictions().inc();
        self.note_failed_build();
        let message = format!(
            "The agent's disk is nearly full, and this task has grown most, by {} MiB and {} files beyond its \
             allocation; request enough disk, use a persistent instead of a named volume, or write less output",
            megabytes(added.bytes),
            added.inodes
        );
        account.breach.raise(message, added);
    }

    /// Assumes that a running build does not survive. The report ends if its image is kept.
    fn note_failed_build(&self) {
        if self.disks.volumes.is_building(self.file_system.device) {
            self.disks.note_lack_of_room();
        }
    }

    fn shortage(&self) -> Option<Shortage> {
        self.disks.options.reserve.shortage(&self.file_system.path)
    }

    /// Measures all containers unless the shortage is over, and returns the shortage afterwards.
    async fn measure(&self) -> Option<Shortage> {
        self.shortage()?;
        measure_everything(self.disks).await;
        self.shortage()
    }

    fn footprints(
        &self,
        shortage: &Shortage,
        choose: fn(&State) -> Option<Measurement>,
    ) -> BTreeMap<ContainerId, Footprint> {
        let footprints = self.disks.accounts().into_iter().filter_map(|account| {
            let footprint = account.footprint(self.file_system.device, shortage, choose)?;
            Some((account.id.clone(), footprint))
        });
        footprints.collect()
    }

    /// Keeps the files that exist now from counting as growth in the next shortage.
    fn advance_baselines(&self) {
        for account in &self.disks.accounts() {
            account.advance_baseline();
        }
    }

    fn time_to_reserve(&self) -> Duration {
        let options = &self.disks.options;
        let Ok(space) = Space::of(&self.file_system.path) else { return options.interval };
        let spare = space.free.beyond(options.reserve.amount(space));
        let mut seconds = spare.bytes as f64 / WRITE_SPEED.bytes as f64;
        if space.total.inodes > 0 {
            seconds = seconds.min(spare.inodes as f64 / WRITE_SPEED.inodes as f64);
        }
        Duration::from_secs_f64(seconds).min(options.interval).max(CHECK_INTERVAL_MIN)
    }

    /// Checks the free space until `is_done` returns true, or `limit` has passed.
    async fn wait_until(&self, limit: Duration, is_done: impl Fn(Option<Shortage>) -> bool) {
        let deadline = Instant::now() + limit;
        loop {
            sleep(CHECK_INTERVAL_MIN).await;
            if Instant::now() >= deadline || is_done(self.shortage()) {
                return;
            }
        }
    }
}
