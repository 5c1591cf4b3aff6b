//! Finds the frameworks whose unanswered offers keep resources from a waiting framework.

use std::collections::BTreeMap;

use mezzo_types::Now;

use super::HierarchicalAllocator;
use super::amounts::Amounts;
use super::preferences::meets_minimum;
use super::roles::NodeId;
use crate::{Explanation, HeldOffer, Occupancy, OfferHolder};

/// Maximum number of (offer, claim) pairs that one explanation checks. Beyond it, the newest offers
/// are omitted.
const CHECKS_MAX: usize = 64 * 1024;

/// Maximum number of holders that are listed for one claim.
const HOLDERS_MAX: usize = 16;

impl HierarchicalAllocator {
    pub(super) fn find_offer_holders(
        &self,
        now: Now,
        explanation: &mut Explanation,
        occupancy: &dyn Occupancy,
    ) {
        let offers_max = (CHECKS_MAX / explanation.claims.len().max(1)).max(1);
        for claim in &mut explanation.claims {
            let Some(client) = self.tree.find(&claim.framework, &claim.role) else { continue };
            let holders = &mut claim.offer_holders;
            let mut positions = BTreeMap::new();
            for offer in occupancy.offers_from(0).take(offers_max) {
                if *offer.framework == claim.framework || !self.could_use_offer(now, client, &offer)
                {
                    continue;
                }

                let position = *positions.entry(offer.framework).or_insert(holders.len());
                if let Some(holder) = holders.get_mut(position) {
                    holder.offers += 1;
                } else if holders.len() < HOLDERS_MAX {
                    holders.push(OfferHolder {
                        framework: offer.framework.clone(),
                        name: String::new(),
                        offers: 1,
                        held_for: now.since(offer.made_ns),
                    });
                }
            }
        }
    }

    /// Returns whether the client (a framework in a role) wants offers, and could be offered a part
    /// of this offer.
    fn could_use_offer(&self, now: Now, id: NodeId, offer: &HeldOffer<'_>) -> bool {
        let Some(client) = self.tree.client_of(id) else { return false };
        let Some(preferences) = &client.preferences else { return false };
        let Some((_, agent)) = self.find_agent(offer.agent) else { return false };
        let usable =
            Amounts::of(offer.resources, |resource| preferences.can_use(&client.role, resource));
        let mut demands = self.demands.of(id).peekable();
        meets_minimum(&usable, &self.minimum, !usable.is_zero())
            && self.capability_obstacle(agent, preferences).is_none()
            && preferences.allows(agent)
            && (demands.peek().is_none() || demands.any(|(_, wait)| agent.suits(now, &wait.demand)))
    }
}
