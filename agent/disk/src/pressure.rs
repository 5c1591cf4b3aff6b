//! The policy for a file system that lacks its reserve, without I/O. The cheapest victim goes
//! first:
//!
//! 1. data, in the order of [`Cleanup::ORDER`];
//! 2. new launches;
//! 3. a container that grows, which [`Growth`] chooses. It has its grace period unless the shortage
//!    is [critical](Shortage::is_critical).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::{Shortage, Usage};

/// Time for a killed container to exit, and for the removal of its files to begin. A container that
/// is stuck in the kernel shields other containers only for this long.
pub const RELEASE_TIME: Duration = Duration::from_secs(5);
/// Number of negligible amounts that all containers together may add: a quarter of the automatic
/// reserve.
const NEGLIGIBLE_AMOUNTS_MAX: u64 = 16;

/// Data that can be deleted without harm to a running container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cleanup {
    /// Build caches that no build has used lately.
    OldCaches,
    /// Images and cached files that were not used recently.
    OldImages,
    /// The built images that only old releases need, after the images that no definition names.
    OldReleases,
    /// The unused steps in the cache of a running build, which only that build can remove.
    CachedSteps,
    /// The other caches that no build uses. They have the files of a build that has filled the
    /// disk, but also the layers of a build whose image the agent is about to keep.
    RecentCaches,
    /// Sandboxes of ended containers.
    Sandboxes,
    /// Older output of running containers.
    Logs,
    /// The other unused images and cached files, which a job or a restart may need soon.
    RecentImages,
}

impl Cleanup {
    /// All kinds of data, cheapest first.
    pub const ORDER: [Cleanup; 8] = [
        Cleanup::OldCaches,
        Cleanup::OldImages,
        Cleanup::OldReleases,
        Cleanup::CachedSteps,
        Cleanup::RecentCaches,
        Cleanup::Sandboxes,
        Cleanup::Logs,
        Cleanup::RecentImages,
    ];

    /// Returns whether the deletion goes on, although the last step has not gained on the writers.
    /// Data that can be made again gives way to them for as long as the disk can afford that race.
    pub fn outlasts(self, shortage: &Shortage) -> bool {
        matches!(self, Cleanup::OldCaches | Cleanup::OldImages | Cleanup::OldReleases)
            && !shortage.is_critical()
    }
}

/// The way in which a container is being ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ending {
    /// The container gets its grace period.
    Stop,
    Kill,
}

/// The amounts by which a container [exceeds](Shortage::excess) its allocation on one file system,
/// and its state.
#[derive(Clone, Copy, Debug, Default)]
pub struct Footprint {
    /// The sandbox without its logs, and the writable layers.
    pub files: Usage,
    pub logs: Usage,
    /// The volumes that the container can write to. Its end frees nothing there.
    pub volumes: Usage,
    /// CPU time that the container has used, if it is known.
    pub cpu_ns: Option<u64>,
    pub ending: Option<Ending>,
    /// True if the container is older than the agent's process. Its first measurement then shows no
    /// growth.
    pub is_recovered: bool,
}

/// Tracks how much each container adds during one shortage.
#[derive(Debug)]
pub struct Growth<Id> {
    /// The existing containers, and those that ended within [`RELEASE_TIME`].
    containers: BTreeMap<Id, History>,
}

#[derive(Debug)]
struct History {
    baseline: Footprint,
    latest: Footprint,
    /// Time at which the container was first seen killed or gone.
    ended_at: Option<Instant>,
}

impl History {
    fn new(footprint: Footprint) -> History {
        let baseline = if footprint.is_recovered { footprint } else { Footprint::default() };
        History { baseline, latest: footprint, ended_at: None }
    }

    fn growth(&self, shortage: &Shortage) -> Usage {
        let History { baseline, latest, .. } = self;
        let mut growth = latest.files.beyond(baseline.files);

        // A container that has not run is not the writer of a shared volume.
        let has_run = latest.cpu_ns.is_none() || latest.cpu_ns != baseline.cpu_ns;
        // Stopping the writer of a volume frees nothing, so it waits while there is room for a
        // later grace period.
        if has_run && shortage.is_serious() {
            growth += latest.volumes.beyond(baseline.volumes);
        }

        // Trimming takes care of logs, unless the container outruns or prevents it.
        if shortage.is_critical() {
            growth += latest.logs.beyond(baseline.logs);
        }
        growth
    }

    fn is_releasing(&self, now: Instant) -> bool {
        self.latest.ending.is_some() && self.ended_at.is_none_or(|end| now < end + RELEASE_TIME)
    }
}

impl<Id: Ord> Growth<Id> {
    /// Begins with the last measurements `before` the shortage, and the first measurements `during`
    /// it. The files that appeared between the two count as growth only if their removal would end
    /// the shortage.
    pub fn new(
        shortage: &Shortage,
        before: &BTreeMap<Id, Footprint>,
        during: BTreeMap<Id, Footprint>,
    ) -> Self {
        let mut containers = BTreeMap::new();
        for (id, footprint) in during {
            let mut history = History::new(footprint);
            let earlier = before.get(&id).copied().unwrap_or(history.baseline);
            history.baseline = Footprint { files: earlier.files, logs: earlier.logs, ..footprint };
            containers.insert(id, history);
        }

        let added = containers.values().map(|history| history.growth(shortage)).sum();
        if shortage.missing.exceeds(added) {
            for history in containers.values_mut() {
                history.baseline = history.latest;
            }
        }
        Growth { containers }
    }

    /// Takes in the measurements of all existing containers.
    pub fn observe(&mut self, now: Instant, footprints: BTreeMap<Id, Footprint>) {
        self.containers.retain(|id, history| {
            if footprints.contains_key(id) {
                return true;
            }
            history.latest.ending = Some(Ending::Kill);
            history.ended_at.get_or_insert(now);
            history.is_releasing(now)
        });

        for (id, footprint) in footprints {
            let history = self.containers.entry(id).or_insert_with(|| History::new(footprint));
            history.latest = footprint;
            // Trimming earns a container no room to grow.
            history.baseline.logs.bytes = history.baseline.logs.bytes.min(footprint.logs.bytes);
            if footprint.ending == Some(Ending::Kill) {
                history.ended_at.get_or_insert(now);
            }
        }
    }

    /// Returns whether a container is ending, so that [`victim`](Self::victim) can change with time
    /// alone.
    pub fn awaits_release(&self, now: Instant) -> bool {
        self.containers.values().any(|history| history.is_releasing(now))
    }

    /// Returns the container that has added most of the missing resource, with its growth. Returns
    /// `None` if the growth is negligible, or if the containers that are ending will free enough.
    pub fn victim(&self, now: Instant, shortage: &Shortage) -> Option<(&Id, Usage)> {
        let releasing = self.containers.values().filter(|history| history.is_releasing(now));
        let released = releasing.map(|history| history.latest.files + history.latest.logs).sum();
        let missing = shortage.missing.beyond(released);
        let running = self.containers.iter().filter(|(_, history)| history.latest.ending.is_none());
        let growths = running.map(|(id, history)| (id, history.growth(shortage)));
        let total: Usage = growths.clone().map(|(_, growth)| growth).sum();

        let resources: [fn(Usage) -> u64; 2] = [|usage| usage.bytes, |usage| usage.inodes];
        resources.into_iter().filter(|amount| amount(missing) > 0).find_map(|amount| {
            let (id, growth) = growths.clone().max_by_key(|(_, growth)| amount(*growth))?;
            let negligible = amount(shortage.space.negligible());
            (amount(growth) > negligible || amount(total) > negligible * NEGLIGIBLE_AMOUNTS_MAX)
                .then_some((id, growth))
        })
    }
}

#[cfg(test)]
mod tests;
