//! Chooses the offers and containers that make room for a demand on one agent.
//!
//! Offers are taken back first. Victims belong to a preemptible role or one of its sub-roles, and
//! use no persistent volume. The roles with the lowest weight come first, and within them the
//! newest containers.

use std::time::Duration;

use mezzo_types::Now;
use mezzo_types::deliberate_bug::{Bug, is_on};

use super::agents::{Agent, AgentIndex};
use super::claimant::{Freed, Trial};
use super::entitlement::Claim;
use crate::{Entitlement, HeldOffer, Occupancy, Occupant, Preemption, PreemptionState};

/// Time for which no task is evicted for a demand on an agent after its framework has declined an
/// offer that fitted. Afterwards that agent is the last choice, because the reason for the decline
/// may have passed.
const DECLINE_PERIOD: Duration = Duration::from_secs(600);

/// Time that victims may take to end. The demand must still accept the agent then, despite
/// approaching maintenance.
const EVICTION_TIME: Duration = Duration::from_secs(60);

/// Number of tasks that are evicted only for their ports. No guarantee covers ports, so without
/// this limit a tiny task with many ports could empty an agent.
const PORT_VICTIMS_MAX: usize = 1;

type Victims = Vec<((Occupant, Entitlement), Freed)>;

impl Claim<'_> {
    /// Returns the preemption after which the claimant gets an offer of the agent that fits its
    /// demand.
    ///
    /// # Errors
    /// Returns the reason why there is no such preemption.
    pub(super) fn plan(
        &self,
        now: Now,
        number: AgentIndex,
        agent: &Agent,
        occupancy: &dyn Occupancy,
    ) -> Result<Preemption, PreemptionState> {
        let claimant = self.claimant;
        if !claimant.could_use(now, agent)
            || !agent.suits(now.advanced(EVICTION_TIME), claimant.demand)
            // The resources of a victim would only reduce the excess, and not become free.
            || agent.is_overcommitted(claimant.demand)
        {
            return Err(PreemptionState::NoVictims);
        }
        let declined_at = claimant.wait.declined_at(&agent.id);
        if declined_at.is_some_and(|time| now.since(time) < DECLINE_PERIOD) {
            return Err(PreemptionState::Declined);
        }

        // Count the rescindable offers first, so that victims only have to cover the rest.
        let mut offers = Vec::new();
        for offer in occupancy.offers_of(&agent.id).filter(|offer| self.may_rescind(now, offer)) {
            offers.push((offer.id, claimant.freed(offer.role, offer.resources)));
        }
        let candidates = self.candidates(agent, occupancy);
        let offer_roles = offers.iter().map(|(_, freed)| freed.quota_role);
        let victim_roles = candidates.iter().map(|(_, freed)| freed.quota_role);
        let mut trial = claimant.trial(agent, offer_roles.chain(victim_roles));
        for (_, freed) in &offers {
            trial.add(freed);
        }

        let mut victims = self.choose(agent, &mut trial, candidates)?;
        claimant.spare(&mut trial, &mut victims);
        let has_ports = claimant.demand.port_count > 0 || !claimant.demand.ports.is_empty();
        if has_ports && claimant.count_needed_for_ports(&mut trial, &victims) > PORT_VICTIMS_MAX {
            return Err(PreemptionState::TooManyPorts);
        }

        claimant.spare(&mut trial, &mut offers);
        if !claimant.gets_offer(number, agent, &trial) {
            return Err(PreemptionState::NoVictims);
        }

        Ok(Preemption {
            role: claimant.client.role.clone(),
            demand: claimant.demand.quantities.clone(),
            agent: agent.id.clone(),
            offers: offers.into_iter().map(|(id, _)| id.clone()).collect(),
            victims: victims.into_iter().map(|(victim, _)| victim).collect(),
        })
    }

    /// Small offers to the claimant's own role are included, so that their resources become part of
    /// one large offer.
    fn may_rescind(&self, now: Now, offer: &HeldOffer<'_>) -> bool {
        let allocator = self.claimant.allocator;
        *offer.role == *self.claimant.client.role
            || allocator.is_stale(now, offer)
            || self.is_owed(allocator.tree.quota_role(offer.role))
            || self.by_weight(offer.role).is_some()
    }

    /// Returns the agent's preemptible containers, in the order in which they are evicted.
    fn candidates(&self, agent: &Agent, occupancy: &dyn Occupancy) -> Vec<(Occupant, Freed)> {
        let mut candidates = Vec::new();
        for occupant in occupancy.occupants(&agent.id) {
            let freed = self.claimant.freed(&occupant.role, &occupant.resources);
            let is_preemptible = self.claimant.allocator.quotas.is_preemptible(freed.quota_role)
                || is_on(Bug::AllocatorPreemptsAnyRole);
            let has_volume =
                occupant.resources.iter().any(|resource| resource.persistence_id().is_some());
            if is_preemptible && !has_volume {
                candidates.push((occupant, freed));
            }
        }

        // The sort is stable, so the newest container of a weight stays first.
        candidates.sort_by_cached_key(|(occupant, _)| self.priority(&occupant.role));
        candidates
    }

    /// Adds the candidates that the claimant is entitled to evict to the trial, until the demand
    /// fits.
    fn choose(
        &self,
        agent: &Agent,
        trial: &mut Trial,
        candidates: Vec<(Occupant, Freed)>,
    ) -> Result<Victims, PreemptionState> {
        let claimant = self.claimant;
        let mut victims = Vec::new();
        let mut failure = PreemptionState::NoVictims;
        if claimant.fits(trial) {
            return Ok(victims);
        }

        let shortage = self.shortage(agent, &claimant.allowance(trial));
        for (occupant, freed) in candidates {
            let (entitlement, protected) =
                match self.entitlement(&shortage, &occupant.role, &freed.open) {
                    Ok(found) => found,
                    Err(PreemptionState::NotEntitled) => continue,
                    Err(reason) => {
                        failure = reason;
                        continue;
                    }
                };
            if trial.quotas.can_spare(freed.quota_role, claimant.client.quota_role, &protected) {
                trial.add(&freed);
                victims.push(((occupant, entitlement), freed));
                if claimant.fits(trial) {
                    return Ok(victims);
                }
            }
        }
        Err(failure)
    }

    /// Returns the sort key that prefers an agent that was never declined, then few evictions, then
    /// low weights, then few rescinded offers.
    pub(super) fn cost(&self, preemption: &Preemption) -> impl Ord + use<> {
        let Preemption { agent, offers, victims, .. } = preemption;
        let priority = victims.iter().map(|(victim, _)| self.priority(&victim.role)).max();
        (self.claimant.wait.declined_at(agent), victims.len(), priority, offers.len())
    }
}
