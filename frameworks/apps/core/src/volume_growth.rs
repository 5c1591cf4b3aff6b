//! Lets the sizes of the projects' volumes follow their use.
//!
//! Each reading decides anew, so nothing is stored. Until an offer brings the space, the agent's
//! overdraft covers the writes.
//!
//! The use counts at least 4 KiB for each file. A volume with a fixed size has no overdraft, and a
//! higher fixed size applies once all of it fits.

mod agent_disk;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use mezzo_apps_volumes::Volumes;
use mezzo_toolkit::Mismatch;
use mezzo_types::{AgentId, Now, ResourceName, top_level_role};

pub use self::agent_disk::{AgentDisk, MeasuredVolume};
use crate::{Quotas, VolumeId, VolumeRecord};

/// Use, in percent of the size, above which a volume grows.
const THRESHOLD_PERCENT: u64 = 80;
/// The new size, in percent of the use.
const TARGET_PERCENT: u64 = 150;
/// Size, in percent of the use, that must be within reach to end a refusal. The gap keeps a
/// database that grows and compacts from flapping.
const AFTER_REFUSAL_PERCENT: u64 = 165;
/// Gain of free space from which declined offers are worth another look.
const FREED_MB_MIN: u64 = 64;
/// Time after which a growth that no offer has advanced counts as refused.
const OFFER_TIMEOUT: Duration = Duration::from_secs(30);

/// The disks of all agents at one time. An agent that has not answered has no volumes here.
#[derive(Clone, Debug, Default)]
pub struct DiskReading {
    pub agents: BTreeMap<AgentId, AgentDisk>,
    pub quotas: Quotas,
}

/// The latest use of a project's volume, and its room to grow.
#[derive(Clone, Debug)]
pub struct VolumeUse {
    pub used_bytes: u64,
    /// True if a task has changed a file that a release delivered.
    pub has_changed_files: bool,
    /// The size that the volume can reach, unless other volumes take the room first.
    pub max_size_mb: u64,
    /// Set if the volume cannot get its fixed size, or its next growth in full.
    pub refusal: Option<Bound>,
    /// The size and the monotonic time at which the volume began to wait for an offer.
    wait: Option<(u64, u64)>,
}

/// The limit that ends the growth of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Bound {
    /// The quota limit of this role.
    Quota(String),
    /// This top-level role's share of the agent's disk.
    Share(String),
    /// No offer has had both the volume and free disk.
    Offers,
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Bound::Quota(role) => write!(f, "the role '{role}' has a quota limit for disk"),
            Bound::Share(team) => write!(
                f,
                "the team '{team}' gets at most three quarters of the disk that is left for it"
            ),
            Bound::Offers => f.write_str(
                "the master offers no room for it; its agent may be drained, or a task of 0.2 may \
                 hold it until `mezzo app restart`",
            ),
        }
    }
}

#[derive(Default)]
pub(crate) struct VolumeGrowth {
    disks: BTreeMap<AgentId, AgentDisk>,
    /// The volumes of a silent agent keep their entries.
    uses: BTreeMap<VolumeId, VolumeUse>,
}

impl VolumeGrowth {
    pub fn use_of(&self, id: &VolumeId) -> Option<&VolumeUse> {
        self.uses.get(id)
    }

    /// Returns whether the master listed the agent at the last reading.
    pub fn has_agent(&self, agent: &AgentId) -> bool {
        self.disks.contains_key(agent)
    }

    /// Checks that a team, whose records have `held_mb` on an agent, may create `new_mb` there.
    pub fn check_share(
        &self,
        agent: &AgentId,
        role: &str,
        held_mb: u64,
        new_mb: u64,
        offered_mb: u64,
    ) -> Option<Mismatch> {
        let unread = AgentDisk::default();
        let room_mb = self.disks.get(agent).unwrap_or(&unread).room_mb(role, held_mb, offered_mb);
        (new_mb > room_mb).then_some(Mismatch::DiskShare { needed_mb: new_mb, room_mb })
    }

    /// Returns whether a new volume may now fit on a file system that was fuller at the last
    /// reading.
    pub fn has_freed_space(&self, reading: &DiskReading) -> bool {
        reading.agents.iter().any(|(agent, disk)| {
            let before_mb = self.disks.get(agent).and_then(|earlier| earlier.free_mb);
            // An agent without volumes is not asked, and its file system then limits nothing.
            let now_mb = disk.free_mb.unwrap_or(u64::MAX);
            before_mb.is_some_and(|before_mb| now_mb.saturating_sub(before_mb) >= FREED_MB_MIN)
        })
    }

    /// Notes a reading, and sets the wanted sizes of the measured `volumes`.
    pub fn observe(&mut self, now: Now, reading: DiskReading, volumes: &mut Volumes) {
        self.uses.retain(|id, _| volumes.get(id).is_some());

        for (agent, disk) in &reading.agents {
            let records = Vec::from_iter(volumes.views_on(agent));
            for (id, size_mb) in self.divide(now, disk, &reading.quotas, records) {
                volumes.want_size(&id, size_mb);
            }
        }
        self.disks = reading.agents;
    }

    /// Divides the room on one disk, and returns the wanted sizes.
    fn divide(
        &mut self,
        now: Now,
        disk: &AgentDisk,
        quotas: &Quotas,
        mut records: Vec<&VolumeRecord>,
    ) -> Vec<(VolumeId, u64)> {
        let measured = BTreeMap::from_iter(
            disk.volumes.iter().map(|volume| ((&*volume.role, &*volume.id), volume)),
        );
        let mut held = BTreeMap::<&str, u64>::new();
        for record in &records {
            *held.entry(top_level_role(record.role())).or_default() += record.size_mb();
        }
        let mut shares = BTreeMap::from_iter(
            held.into_iter().map(|(team, held_mb)| (team, disk.room_mb(team, held_mb, 0))),
        );

        // One large growth could take the room of many small growths.
        records.sort_by_key(|record| record.size_mb());

        let mut sizes = Vec::new();
        for record in records {
            let Some(volume) = measured.get(&(record.role(), record.id().as_str())) else {
                continue;
            };
            let team = top_level_role(record.role());
            let share_mb = shares.entry(team).or_default();
            let (room_mb, bound) = match quotas.room(record.role(), &ResourceName::DISK) {
                Some((room_mb, role)) if room_mb < *share_mb => {
                    (room_mb, Bound::Quota(role.into()))
                }
                _ => (*share_mb, Bound::Share(team.into())),
            };

            let size_mb = record.size_mb().max(volume.size_mb);
            let sizing = Sizing { volume, size_mb, fixed_mb: record.fixed_mb(), room_mb, bound };
            *share_mb -= sizing.wanted_mb() - size_mb;
            sizes.push((record.id().clone(), sizing.wanted_mb()));

            let latest = sizing.into_use(now, self.uses.get(record.id()));
            self.uses.insert(record.id().clone(), latest);
        }
        sizes
    }
}

/// The facts that decide the size of one volume.
struct Sizing<'a> {
    volume: &'a MeasuredVolume,
    size_mb: u64,
    fixed_mb: Option<u64>,
    /// The size that `bound` allows to add.
    room_mb: u64,
    bound: Bound,
}

impl Sizing<'_> {
    fn percent_of_use_mb(&self, percent: u64) -> u64 {
        (self.volume.needed_bytes >> 20) * percent / 100
    }

    fn reachable_mb(&self) -> u64 {
        self.size_mb.saturating_add(self.room_mb)
    }

    fn wanted_mb(&self) -> u64 {
        let threshold_mb = self.size_mb.saturating_mul(THRESHOLD_PERCENT) / 100;
        match self.fixed_mb {
            // Volumes never shrink, so a mistyped size must not take all the room that is left.
            Some(fixed_mb) if fixed_mb <= self.reachable_mb() => fixed_mb.max(self.size_mb),
            None if self.volume.needed_bytes >> 20 > threshold_mb => {
                self.percent_of_use_mb(TARGET_PERCENT).clamp(self.size_mb, self.reachable_mb())
            }
            _ => self.size_mb,
        }
    }

    fn into_use(self, now: Now, previous: Option<&VolumeUse>) -> VolumeUse {
        let wait = match previous.and_then(|previous| previous.wait) {
            _ if self.wanted_mb() == self.size_mb => None,
            Some((size_mb, since_ns)) if size_mb == self.size_mb => Some((size_mb, since_ns)),
            _ => Some((self.size_mb, now.mono_ns)),
        };
        let is_stalled = wait.is_some_and(|(_, since_ns)| now.since(since_ns) >= OFFER_TIMEOUT);

        let was_refused = previous.is_some_and(|previous| previous.refusal.is_some());
        let percent = if was_refused { AFTER_REFUSAL_PERCENT } else { TARGET_PERCENT };
        let is_short =
            self.fixed_mb.unwrap_or(self.percent_of_use_mb(percent)) > self.reachable_mb();

        let (max_size_mb, refusal) = match self.fixed_mb {
            _ if is_stalled => (self.size_mb, Some(Bound::Offers)),
            Some(_) => (self.wanted_mb(), is_short.then_some(self.bound)),
            None => (self.reachable_mb(), is_short.then_some(self.bound)),
        };
        let MeasuredVolume { used_bytes, has_changed_files, .. } = *self.volume;
        VolumeUse { used_bytes, has_changed_files, max_size_mb, refusal, wait }
    }
}
