//! Decides when a demand preempts, and on which agent.
//!
//! A demand preempts once it has waited for `--preempt-after` without an offer that fits; smaller
//! offers do not matter. Each demand waits on its own, so a task that fits nowhere does not delay
//! the role's other tasks.
//!
//! A search examines 64 agents at a time, and chooses the agent with the fewest victims. Nothing is
//! evicted unless the framework will get an offer that fits as a result.

use mezzo_types::Now;

use super::HierarchicalAllocator;
use super::agents::{Agent, AgentIndex};
use super::amounts::Amounts;
use super::claimant::Claimant;
use super::entitlement::Claim;
use super::roles::{NodeId, ROOT};
use super::searches::{AGENTS_PER_STEP, RETRY_INTERVAL};
use crate::{Occupancy, Preemption, PreemptionState};

/// The result of one step of a search for victims.
enum Step {
    NotEntitled,
    /// The demand has an offer that fits, or is about to get such an offer.
    Offered,
    Found(AgentIndex, Preemption),
    Failed {
        reason: PreemptionState,
        /// The first agent that was not examined.
        rest: Option<AgentIndex>,
    },
}

impl HierarchicalAllocator {
    pub(super) fn next_preemption_due(&self) -> Option<u64> {
        let due = match self.hold_back.preempted() {
            Some(_) => 0,
            None => self.demands.victim_searches.next()?.0,
        };
        // A pending allocation pass may make the preemption unnecessary.
        Some(due.max(self.due.unwrap_or(0)))
    }

    /// Returns whether an allocation pass must run before a search, because it may make the search
    /// unnecessary.
    pub(super) fn awaits_pass(&self, now: Now) -> bool {
        self.due.is_some() && self.last_pass != Some(now.mono_ns)
    }

    pub(super) fn next_preemption(
        &mut self,
        now: Now,
        occupancy: &dyn Occupancy,
    ) -> Option<Preemption> {
        if let Some((agent, id)) = self.hold_back.preempted() {
            // The victims have ended. If no offer is on its way, the quotas or the agent have
            // changed.
            if !self.work_queue.is_changed(agent) {
                self.hold_back.end_hold(agent, id);
                self.enqueue_agent(now, agent);
            }
            return None;
        }

        let (due, id, cursor) = self.demands.victim_searches.next()?;
        if !now.reached(due) || self.awaits_pass(now) {
            return None;
        }
        let Some(claimant) = Claimant::new(self, id) else {
            self.demands.stop(id);
            return None;
        };

        let step = self.search_victims(now, &claimant, AgentIndex::from(cursor as u32), occupancy);
        let checks = claimant.checks();
        let wait = self.demands.get_mut(id)?;
        let delay = wait.delay;
        match step {
            Step::Found(agent, preemption) => {
                self.demands.preempted(now, id, &preemption.agent);
                self.hold_back.begin_preemption(agent, id);
                self.enqueue_agent(now, agent);
                return Some(preemption);
            }
            Step::NotEntitled => {
                wait.failure = None;
                self.demands.victim_searches.set_due(id, now.plus(delay));
            }
            Step::Offered => {
                wait.failure = None;
                self.demands.victim_searches.pause(now, id, checks);
                self.demands.victim_searches.set_due(id, now.plus(delay.min(RETRY_INTERVAL)));
            }
            Step::Failed { reason, rest } => {
                wait.partial_failure = wait.partial_failure.take().max(Some(reason));
                let rest = rest.map(|agent| agent.to_u32().into());
                self.demands.victim_searches.pause(now, id, checks);
                if self.demands.victim_searches.failed(now, id, rest, delay) {
                    let wait = self.demands.get_mut(id)?;
                    wait.failure = wait.partial_failure.take();
                }
            }
        }
        None
    }

    /// Looks for the cheapest preemption on the agents from `first` on.
    fn search_victims(
        &self,
        now: Now,
        claimant: &Claimant<'_>,
        first: AgentIndex,
        occupancy: &dyn Occupancy,
    ) -> Step {
        let offered = Amounts::from(&occupancy.offered(&claimant.client.role));
        let claim = Claim { claimant, offered };
        if !claim.is_owed(ROOT) && !claim.competes_by_weight() {
            return Step::NotEntitled;
        }
        if claimant.has_offer(now, occupancy) {
            return Step::Offered;
        }

        let (agents, rest) = self.agents_to_search(claimant, first);
        let mut plans = Vec::new();
        let mut reason = PreemptionState::NoVictims;
        for (number, agent) in agents {
            match claim.plan(now, number, agent, occupancy) {
                Ok(preemption) => plans.push((number, preemption)),
                Err(failure) => reason = reason.max(failure),
            }
        }

        let best = plans.into_iter().min_by_key(|(_, preemption)| claim.cost(preemption));
        let Some((number, preemption)) = best else {
            return Step::Failed { reason, rest };
        };
        let is_free = preemption.victims.is_empty() && preemption.offers.is_empty();
        if is_free && self.hold_back.held_for(number).is_none() {
            return Step::Offered;
        }
        Step::Found(number, preemption)
    }

    /// Returns the agents for one step of a search, and the first agent of the next step.
    fn agents_to_search(
        &self,
        claimant: &Claimant<'_>,
        first: AgentIndex,
    ) -> (Vec<(AgentIndex, &Agent)>, Option<AgentIndex>) {
        if let Some(only) = &claimant.demand.agent {
            return (Vec::from_iter(self.find_agent(only)), None);
        }
        let mut agents = self.agents.iter_from(first).filter(|(_, agent)| agent.active);
        let step = agents.by_ref().take(AGENTS_PER_STEP).collect();
        (step, agents.next().map(|(number, _)| number))
    }

    /// Returns the state of the client's demand with the best prospect. Returns `None` if
    /// preemption is off or the client (a framework in a role) wants no offers.
    pub(super) fn preemption_state(&self, client: NodeId) -> Option<PreemptionState> {
        self.config.preempt_after?;
        self.tree.client_of(client)?.preferences.as_ref()?;

        let mut best = PreemptionState::NoDemand;
        for (id, wait) in self.demands.of(client).filter(|(_, wait)| wait.demand.may_preempt()) {
            let claimant = Claimant::new(self, id)?;
            let claim = Claim { claimant: &claimant, offered: Amounts::default() };
            let state = if self.hold_back.preempted().is_some_and(|(_, other)| other == id) {
                PreemptionState::Evicting
            } else if let Some(failure) = &wait.failure {
                failure.clone()
            } else if claim.is_owed(ROOT) || claim.competes_by_weight() {
                PreemptionState::Waiting(wait.delay)
            } else {
                PreemptionState::NotEntitled
            };
            best = best.max(state);
        }
        Some(best)
    }
}
