//! Takes unused offers back for the demands of other frameworks.
//!
//! An offer is *stale* once it has been unanswered for
//! [`AllocatorConfig::rescind_after`](crate::AllocatorConfig). Each stated demand examines the
//! agents of the stale offers, oldest first. Nothing runs unless there are both such offers and
//! demands.
//!
//! A framework that hangs would otherwise keep its offers, and receive more. An offer is rescinded
//! only if the demand's framework holds no offer that fits, may get these resources, and finds
//! enough in the agent's stale offers and free resources together. That framework gets the agent at
//! once, regardless of the allocation order. The former holder is not offered the same resources
//! for 5 s. A demand searches at most once a second.
//!
//! Offers count against quota limits and against the headroom for guarantees. An offer of one agent
//! is still never rescinded to allow a task on another agent; `--offer-timeout` ends such offers.

use mezzo_types::{AgentId, Now, OfferId};

use super::HierarchicalAllocator;
use super::agents::AgentIndex;
use super::claimant::Claimant;
use super::held_agents::unheld;
use super::searches::{AGENTS_PER_STEP, RETRY_INTERVAL};
use crate::{HeldOffer, Occupancy, OfferAnswer, Rescission};

/// The result of one step of a search for stale offers.
#[derive(Default)]
struct Step {
    found: Option<(AgentIndex, Rescission)>,
    /// The serial number of the first stale offer that was not examined.
    rest: Option<u64>,
}

impl HierarchicalAllocator {
    fn stale_at(&self, offer: &HeldOffer<'_>) -> Option<u64> {
        let made = Now { mono_ns: offer.made_ns, ..Now::default() };
        Some(made.plus(self.config.rescind_after?))
    }

    pub(super) fn is_stale(&self, now: Now, offer: &HeldOffer<'_>) -> bool {
        self.stale_at(offer).is_some_and(|time| now.reached(time))
    }

    pub(super) fn next_rescission_due(&self, occupancy: &dyn Occupancy) -> Option<u64> {
        let (due, ..) = self.demands.offer_searches.next()?;
        let first_stale = self.stale_at(&occupancy.offers_from(0).next()?)?;
        Some(due.max(first_stale).max(self.due.unwrap_or(0)))
    }

    pub(super) fn next_rescission(
        &mut self,
        now: Now,
        occupancy: &dyn Occupancy,
    ) -> Option<Rescission> {
        let (due, id, cursor) = self.demands.offer_searches.next()?;
        if !now.reached(due)
            || self.awaits_pass(now)
            || !self.is_stale(now, &occupancy.offers_from(0).next()?)
        {
            return None;
        }
        let Some(claimant) = Claimant::new(self, id) else {
            self.demands.stop(id);
            return None;
        };

        let Step { found, rest } = self.search_offers(now, &claimant, cursor, occupancy);
        let checks = claimant.checks();
        let searches = &mut self.demands.offer_searches;
        let Some((agent, rescission)) = found else {
            searches.pause(now, id, checks);
            searches.failed(now, id, rest, RETRY_INTERVAL);
            return None;
        };

        // The answer to the new offer brings the next step forward.
        searches.succeeded(id, now.plus(RETRY_INTERVAL));
        self.hold_back.begin_handover(agent, id);
        Some(rescission)
    }

    /// Serves an overdue demand first on an agent whose offer was declined. Otherwise frameworks
    /// that come earlier in the allocation order could pass the offer between them, each before it
    /// becomes stale.
    pub(super) fn hand_over_declined(
        &mut self,
        now: Now,
        number: AgentIndex,
        answer: &OfferAnswer<'_>,
    ) {
        if let Some(time) = self.config.rescind_after
            && let Some((id, wait)) = self.demands.next_overdue(now, time)
            && let Some(agent) = self.agents.get(number)
            && wait.declined_at(&agent.id).is_none()
            && wait.demand.fits(answer.declined)
            && agent.suits(now, &wait.demand)
        {
            self.hold_back.begin_handover(number, id);
        }
    }

    fn search_offers(
        &self,
        now: Now,
        claimant: &Claimant<'_>,
        first: u64,
        occupancy: &dyn Occupancy,
    ) -> Step {
        if claimant.has_offer(now, occupancy) {
            return Step::default();
        }
        if let Some(only) = &claimant.demand.agent {
            return Step {
                found: self.plan_rescission(now, claimant, only, occupancy),
                rest: None,
            };
        }

        let mut stale = occupancy.offers_from(first).take_while(|offer| self.is_stale(now, offer));
        for offer in stale.by_ref().take(AGENTS_PER_STEP) {
            if *offer.framework != claimant.client.framework
                && let Some(found) = self.plan_rescission(now, claimant, offer.agent, occupancy)
            {
                return Step { found: Some(found), rest: None };
            }
        }
        Step { found: None, rest: stale.next().map(|offer| offer.serial) }
    }

    /// Returns the stale offers of the agent without which the claimant would get an offer that
    /// fits its demand.
    fn plan_rescission(
        &self,
        now: Now,
        claimant: &Claimant<'_>,
        agent: &AgentId,
        occupancy: &dyn Occupancy,
    ) -> Option<(AgentIndex, Rescission)> {
        let (number, agent) = self.find_agent(agent)?;
        if !claimant.could_use(now, agent) {
            return None;
        }

        let hold = self.hold_on(number).filter(|hold| hold.id != claimant.id);
        let mut offers = Vec::new();
        for offer in occupancy.offers_of(&agent.id).filter(|offer| self.is_stale(now, offer)) {
            let mut freed = claimant.freed(offer.role, offer.resources);
            freed.usable = unheld(&freed.usable, hold);
            offers.push((offer, freed));
        }

        // Try with all stale offers first, then spare the offers that the demand does not need.
        let mut trial = claimant.trial(agent, offers.iter().map(|(_, freed)| freed.quota_role));
        trial.usable = unheld(&trial.usable, hold);
        for (_, freed) in &offers {
            trial.add(freed);
        }
        if !claimant.fits(&trial) {
            return None;
        }

        claimant.spare(&mut trial, &mut offers);
        let has_other_holder =
            offers.iter().any(|(offer, _)| *offer.framework != claimant.client.framework);
        if !has_other_holder || !claimant.gets_offer(number, agent, &trial) {
            return None;
        }
        let offers: Vec<OfferId> = offers.iter().map(|(offer, _)| offer.id.clone()).collect();
        Some((number, Rescission { agent: agent.id.clone(), offers }))
    }
}
