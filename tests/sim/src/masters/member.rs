//! A master's place in the group.

use mezzo_replicated_log::{Config, GroupId, StateFamilies};

use super::disk::Disk;
use super::process::Process;
use crate::registry::store::{APPLIED_KEY, META, REGISTRY};
use crate::rng::Rng;
use crate::world::MS;

/// See the module.
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) config: Config,
    pub(crate) disk: Disk,
    /// What this member's clock takes for a tick.
    pub(crate) tick_ns: u64,
    pub(crate) process: Option<Process>,
    /// Processes that there were so far: what was meant for an earlier one is not for this one.
    pub(crate) life: u64,
    /// It does nothing before that: the disk is busy, or the machine.
    pub(crate) stalled_until: u64,
    /// When it dies in the midst of something, its machine loses the power, too.
    pub(crate) dies_with_power: bool,
}

impl Member {
    /// One tick of a good clock. Elections take ten to twenty of them.
    pub(crate) const TICK_NS: u64 = 50 * MS;

    /// `founders` is empty for a master that joins.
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
        // Most clocks are good; one in eight is far from it.
        let percent = if rng.chance(12) { rng.skewed(30, 1_000) } else { rng.between(95, 105) };
        Self {
            id,
            config,
            disk,
            tick_ns: Self::TICK_NS * percent / 100,
            process: None,
            life: 0,
            stalled_until: 0,
            dies_with_power: false,
        }
    }
}
