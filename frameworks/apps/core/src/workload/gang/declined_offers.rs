//! The offers that a waiting gang has just declined.
//!
//! The master counts whole offers against a quota limit, so it may offer only one agent at a time.
//! A COMMIT names no offers, and can thus combine agents that were never on offer together.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_apps_model::{App, GANG_SIZE_MAX};
use mezzo_types::{AgentId, Now};

use crate::agents::Agents;
use crate::offer::Offer;

/// Time for which the resources of a declined offer count as free. A wrong guess costs a conflict.
const MEMORY: Duration = Duration::from_secs(10);
/// Maximum number of offers. Constraints can make a gang choose among more agents than it needs.
const OFFERS_MAX: usize = 4 * GANG_SIZE_MAX as usize;

struct Declined {
    offer: Offer,
    at_ns: u64,
    /// Number of instances of all apps that the agent had at that time.
    load: usize,
}

/// The last offer of each agent, if it had room for a rank.
#[derive(Default)]
pub(in crate::workload) struct DeclinedOffers(BTreeMap<AgentId, Declined>);

impl DeclinedOffers {
    /// Stores the `current` offers, and returns the earlier offers of the other agents whose
    /// resources are probably still free.
    pub fn exchange(
        &mut self,
        app: &App,
        current: &[Offer],
        now: Now,
        agents: &Agents,
    ) -> Vec<Offer> {
        self.0.retain(|agent, Declined { offer, at_ns, load }| {
            now.since(*at_ns) < MEMORY && offer.role() == app.role && agents.count(agent) <= *load
        });

        // Only a current offer shows how much is hidden for a replacement or for another gang.
        let kept = agents.with_foreign_places(&app.id).chain(agents.with_foreign_gang(&app.id));
        for agent in kept.chain(current.iter().map(|offer| &offer.agent().id)) {
            self.0.remove(agent);
        }
        let earlier = self.0.values().map(|declined| declined.offer.clone()).collect();

        let demand = app.demand();
        let has_room = |offer: &&Offer| {
            offer.is_unused() && Offer::clone(offer).take_for_gang(&demand).is_ok()
        };
        for offer in current.iter().filter(has_room).take(OFFERS_MAX - self.0.len()) {
            let agent = offer.agent().id.clone();
            let load = agents.count(&agent);
            self.0.insert(agent, Declined { offer: offer.clone(), at_ns: now.mono_ns, load });
        }
        earlier
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }
}
