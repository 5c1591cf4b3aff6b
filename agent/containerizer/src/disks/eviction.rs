//! Keeps the agent's reserve free: removes caches and old sandboxes, and then ends containers one at a time.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mezzo_agent_disk::{FileSystem, Shortage, Space, Usage};
use mezzo_agent_images::Images;
use mezzo_types::ContainerId;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep, timeout};

use super::account::Account;
use super::breach::megabytes;
use super::monitor::{Measurable, measure_each};
use super::{Disks, Reserve};
use crate::chain;
use crate::sandbox::Sandboxes;

/// Assumed highest speed of all tasks together, per second. The free space is checked before they can reach the reserve.
const WRITE_SPEED: Usage = Usage { bytes: 4 << 30, inodes: 200_000 };
/// Shortest time between two checks of the free space.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Maximum time to wait for removals that gain no space, or for slow measurements. Tasks keep writing meanwhile.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for a victim to exit, and for its files to be removed, before the next victim is chosen.
const VICTIM_TIMEOUT: Duration = Duration::from_secs(15);
/// Time between two searches for a victim while a shortage does not get worse.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Watches the file systems that the agent needs, forever.
pub(crate) async fn keep_reserve(disks: Arc<Disks>, sandboxes: Sandboxes, images: Images) {
    if disks.options.reserve == Reserve::Bytes(0) {
        return;
    }
    let guards = disks.file_systems.needed_by_agent().into_iter().map(|file_system| Guard {
        disks: &disks,
        sandboxes: &sandboxes,
        images: &images,
        file_system,
        pruning: None,
        stuck: HashSet::new(),
    });
    let running = Vec::from_iter(guards.map(Guard::run));
    join_all(running).await;
}

/// Keeps the reserve of one file system.
struct Guard<'a> {
    disks: &'a Disks,
    sandboxes: &'a Sandboxes,
    images: &'a Images,
    file_system: &'a FileSystem,
    pruning: Option<JoinHandle<()>>,
    /// Victims that did not end within [`VICTIM_TIMEOUT`]. Choosing them again would free nothing.
    stuck: HashSet<ContainerId>,
}

/// A container with the amounts by which it exceeds its allocation.
struct Candidate {
    account: Arc<Account>,
    /// The part that is freed when the container ends.
    in_sandbox: Usage,
    in_volumes: Usage,
}

impl Candidate {
    fn excess(&self) -> Usage {
        self.in_sandbox + self.in_volumes
    }
}

/// Returns the candidate with the largest excess. If the reserve would be short even without any excess, something else
/// has filled the disk, and only the growth since the onset of the shortage counts.
fn choose_victim<'a>(
    shortage: &Shortage,
    candidates: &'a [Candidate],
    excess_at_onset: &HashMap<ContainerId, Usage>,
) -> Option<&'a Candidate> {
    let has_other_cause = shortage.missing.exceeds(candidates.iter().map(Candidate::excess).sum());
    shortage.victim(candidates, |candidate| match excess_at_onset.get(&candidate.account.id) {
        Some(at_onset) if has_other_cause => candidate.excess().beyond(*at_onset),
        _ => candidate.excess(),
    })
}

impl Guard<'_> {
    async fn run(mut self) {
        if self.shortage().is_some() {
            // Otherwise all files of the recovered containers would count as written during the shortage.
            self.measure_everything().await;
        }
        loop {
            self.disks.wait_for_container().await;
            sleep(self.time_to_reserve()).await;
            self.relieve_shortage().await;
        }
    }

    /// Returns when the reserve is free.
    async fn relieve_shortage(&mut self) {
        let Some(shortage) = self.shortage() else { return };
        let entry = |candidate: &Candidate| (candidate.account.id.clone(), candidate.excess());
        let excess_at_onset = HashMap::from_iter(self.candidates(&shortage).iter().map(entry));
        while let Some(shortage) = self.shortage() {
            self.sandboxes.free_reserve(self.disks.options.reserve);
            self.start_pruning();
            self.measure_everything().await;
            let earlier = self.candidates(&shortage);
            self.wait_for_removals().await;
            self.evict(earlier, &excess_at_onset).await;
            self.disks.wait_for_container().await;
            sleep(CHECK_INTERVAL_MIN).await;
        }
    }

    fn shortage(&self) -> Option<Shortage> {
        self.disks.options.reserve.shortage(&self.file_system.path)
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

    /// Waits for as long as the removal of unused images, cached files and old sandboxes reduces the shortage.
    async fn wait_for_removals(&self) {
        while let Some(before) = self.shortage() {
            let is_done = || !self.is_pruning() && self.sandboxes.removals().pending == 0;
            self.wait_for_space(STEP_TIMEOUT, |_| is_done()).await;
            self.commit_journal().await;
            if self.shortage().is_some_and(|now| {
                now.missing == before.missing || now.missing.exceeds(before.missing)
            }) {
                break;
            }
        }
    }

    fn is_pruning(&self) -> bool {
        self.pruning.as_ref().is_some_and(|pruning| !pruning.is_finished())
    }

    fn start_pruning(&mut self) {
        let store = self.images.layers_dir().metadata();
        if self.is_pruning() || !store.is_ok_and(|store| store.dev() == self.file_system.device) {
            return;
        }
        let images = self.images.clone();
        self.pruning = Some(spawn_blocking(move || {
            if let Err(error) = images.prune(&[]) {
                tracing::warn!(error = chain(&error), "could not remove unused images");
            }
        }));
    }

    /// Syncs a directory, because ext4 reports the blocks of deleted files as free only after its next commit.
    async fn commit_journal(&self) {
        let path = self.file_system.path.clone();
        // After a failure, the space appears a few seconds later.
        let _ = timeout(STEP_TIMEOUT, spawn_blocking(|| File::open(path)?.sync_all())).await;
    }

    /// Ends the container that exceeds its allocation most, and waits for the effect.
    ///
    /// The `earlier` candidates that have ended still compete, because their files may not have been removed yet. The task
    /// that fills a disk often exits by itself.
    async fn evict(
        &mut self,
        earlier: Vec<Candidate>,
        excess_at_onset: &HashMap<ContainerId, Usage>,
    ) {
        let Some(before) = self.shortage() else { return };
        self.measure_everything().await;
        let Some(shortage) = self.shortage() else { return };
        let mut candidates = self.candidates(&shortage);
        self.stuck.retain(|id| self.disks.account(id).is_some());
        candidates.retain(|candidate| !self.stuck.contains(&candidate.account.id));
        candidates.extend(earlier.into_iter().filter(|candidate| self.has_ended(candidate)));
        let (path, free) = (&self.file_system.path, shortage.space.free);
        let Some(victim) = choose_victim(&shortage, &candidates, excess_at_onset) else {
            tracing::warn!(
                ?path,
                ?free,
                "less than --disk-reserve is free, but no running task is the cause; see `mezzo volumes`"
            );
            let worse = before.missing + before.space.negligible();
            return self.wait_for_space(RETRY_INTERVAL, |now| now.missing.exceeds(worse)).await;
        };
        if self.has_ended(victim) {
            return self.wait_for_space(STEP_TIMEOUT, |_| false).await;
        }
        let (id, excess) = (&victim.account.id, victim.excess());
        tracing::warn!(?path, ?free, container = %id, ?excess, "less than --disk-reserve is free; ending a container");
        self.disks.evictions().inc();
        let message = format!(
            "The agent's disk is nearly full, and this task exceeds its allocation most, by {} MB and {} files; request enough disk",
            megabytes(excess.bytes),
            excess.inodes
        );
        victim.account.breach.raise(message, excess);
        let frees_space = victim.in_sandbox.exceeds(shortage.space.negligible());
        self.wait_for_space(VICTIM_TIMEOUT, |_| !frees_space && self.has_ended(victim)).await;
        if !self.has_ended(victim) && self.shortage().is_some() {
            tracing::warn!(container = %id, "the container has not ended in time to free --disk-reserve");
            self.stuck.insert(id.clone());
        }
    }

    /// Measures also idle containers, into which other processes may have written.
    async fn measure_everything(&self) {
        let (accounts, mut volumes) = (self.disks.accounts(), self.disks.volumes.all());
        volumes.retain(|volume| volume.usage().in_use);
        self.disks.pace.set_urgent(true);
        self.measure(&accounts).await;
        self.measure(&volumes).await;
        self.disks.pace.set_urgent(false);
    }

    /// Measures all subjects. A subject that takes too long keeps its previous usage.
    async fn measure(&self, subjects: &[Arc<impl Measurable>]) {
        measure_each(subjects, &self.disks.pace).await;
        let finished = async {
            for subject in subjects {
                drop(subject.turn().lock().await);
            }
        };
        let _ = timeout(STEP_TIMEOUT, finished).await;
    }

    fn has_ended(&self, candidate: &Candidate) -> bool {
        self.disks.account(&candidate.account.id).is_none()
    }

    fn candidates(&self, shortage: &Shortage) -> Vec<Candidate> {
        let accounts = self.disks.accounts().into_iter();
        accounts.filter_map(|account| self.candidate(account, shortage)).collect()
    }

    fn candidate(&self, account: Arc<Account>, shortage: &Shortage) -> Option<Candidate> {
        let (device, state) = (self.file_system.device, account.snapshot());
        let in_volumes = state
            .volumes
            .iter()
            .filter_map(|volume| volume.excess(&account.id, device, shortage))
            .sum();
        let in_sandbox = account.excess(device, shortage);
        (!state.is_exempt).then_some(Candidate { account, in_sandbox, in_volumes })
    }

    /// Waits until the shortage ends, `limit` has passed, or `give_up` returns true.
    async fn wait_for_space(&self, limit: Duration, give_up: impl Fn(&Shortage) -> bool) {
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline
            && self.shortage().is_some_and(|shortage| !give_up(&shortage))
        {
            sleep(CHECK_INTERVAL_MIN).await;
        }
    }
}
