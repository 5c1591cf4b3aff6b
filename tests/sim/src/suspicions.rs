//! False suspicions, which stand in for a failure detector that is always wrong.
//!
//! `suspicion-invisible`: tier 1, whose frameworks lack the capability `AGENT_CONDITIONS`, gives
//! the same trace with and without suspicions.

use mezzo_master_core::{Input, Suspicion};
use mezzo_proto::v1::agent_condition::suspicion::Cause;

use crate::invariants::deterministic::check_same_trace;
use crate::rng::Rng;
use crate::run::{STEPS, run_with};
use crate::world::{EPOCH_NS, World};

/// Checks `suspicion-invisible`: with suspicions, frameworks without the capability
/// AGENT_CONDITIONS get the same events at the same times as without suspicions.
///
/// # Errors
/// Returns the first line in which the traces differ.
pub fn check_invisible(seed: u64) -> Result<(), String> {
    // Both runs give the master the same number of inputs, because each input advances its
    // searches.
    let runs = [0, 60].map(|suspect_percent| {
        let mut rng = Rng::new(seed, 6);
        run_with(seed, STEPS, true, |world| {
            if rng.chance(5) {
                world.change_suspicion(&mut rng, suspect_percent);
            }
        })
    });
    check_same_trace(&runs)
}

impl World {
    /// Makes a random agent suspect with the given probability, and otherwise ends its suspicion.
    pub(crate) fn change_suspicion(&mut self, rng: &mut Rng, suspect_percent: u64) {
        let agents = Vec::from_iter(self.log.registry.agents.keys().cloned());
        let (Some(leader), Some(agent)) = (self.leader, rng.pick(&agents).cloned()) else { return };
        let suspicion = Suspicion {
            cause: if rng.chance(50) { Cause::Machine } else { Cause::Daemon },
            silent_since_unix_ns: EPOCH_NS + self.now_ns as i64,
            spares_allowed: rng.chance(80),
            is_presumed_lost: false,
        };
        let suspicion = rng.chance(suspect_percent).then_some(suspicion);
        self.master_input(leader, Input::Suspicion { agent, suspicion });
    }

    /// Makes a random agent unconfirmed or confirmed.
    pub(crate) fn change_confirmation(&mut self, rng: &mut Rng) {
        let agents = Vec::from_iter(self.log.registry.agents.keys().cloned());
        let (Some(leader), Some(agent)) = (self.leader, rng.pick(&agents).cloned()) else { return };
        let since_unix_ns = rng.chance(60).then_some(EPOCH_NS + self.now_ns as i64);
        self.master_input(leader, Input::Unconfirmed { agent, since_unix_ns });
    }

    pub(crate) fn end_suspicions(&mut self) {
        let Some(leader) = self.leader else { return };
        for agent in Vec::from_iter(self.log.registry.agents.keys().cloned()) {
            let confirmation = Input::Unconfirmed { agent: agent.clone(), since_unix_ns: None };
            self.master_input(leader, confirmation);
            self.master_input(leader, Input::Suspicion { agent, suspicion: None });
        }
    }
}
