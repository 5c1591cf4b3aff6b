//! A member of the group of masters.

use mezzo_replicated_log::{Config, GroupId, StateFamilies};

use super::disk::Disk;
use super::process::Process;
use crate::registry::store::{APPLIED_KEY, META, REGISTRY};
use crate::rng::Rng;
use crate::world::MS;

/// A master's configuration, disk and clock, and its process if it is running.
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) config: Config,
    pub(crate) disk: Disk,
    /// Length of a tick on this member's clock.
    pub(crate) tick_ns: u64,
    pub(crate) process: Option<Process>,
    /// Counts the starts of the member's process. Events for an earlier process are dropped.
    pub(crate) incarnation: u64,
    /// Time until which the member is blocked by a busy disk or machine.
    pub(crate) stalled_until: u64,
    /// If true, an injected crash also cuts the machine's power, so unsynced writes may be lost.
    /// This applies to crashes during a disk write and to crashes while the raft node emits an
    /// output, such as a message.
    pub(crate) crash_loses_power: bool,
}

impl Member {
    /// Interval of the raft timer (a tick) on a clock without drift. The election timeout is 10 to
    /// 20 ticks.
    pub(crate) const TICK_NS: u64 = 50 * MS;

    /// Creates a member. `founders` lists the initial members of the group, and is empty for a
    /// master that joins later.
    pub(crate) fn new(
        id: u64,
        founders: &[u64],
        retain_bytes: u64,
        disk: Disk,
        rng: &mut Rng,
    ) -> Self {
        let config = Config {
            founders: founders.to_vec(),
            state: Some(StateFamilies {
                families: REGISTRY.to_vec(),
                applied: (META, APPLIED_KEY),
            }),
            retain_bytes,
            heartbeat_ticks: 2,
            election_ticks: 10,
            seed: rng.draw(),
            group_if_founded: GroupId(rng.uuid()),
            ..Config::new(id)
        };

        // Most clocks are accurate; one in eight is far off.
        let percent = if rng.chance(12) { rng.skewed(30, 1_000) } else { rng.between(95, 105) };
        Self {
            id,
            config,
            disk,
            tick_ns: Self::TICK_NS * percent / 100,
            process: None,
            incarnation: 0,
            stalled_until: 0,
            crash_loses_power: false,
        }
    }
}
