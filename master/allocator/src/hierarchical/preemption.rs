//! Decides when a client (a framework in a role) preempts, and on which agent.

use mezzo_types::Now;

use super::HierarchicalAllocator;
use super::agents::AgentIndex;
use super::roles::NodeId;
use super::victims::Claimant;
use crate::{Occupancy, Preemption, PreemptionState};

/// Number of agents that one search examines, so that the search stays short.
const AGENTS_PER_SEARCH: usize = 64;

impl HierarchicalAllocator {
    pub(super) fn next_preemption_due(&self) -> Option<u64> {
        let due = match self.hold_back.preempted() {
            Some(_) => 0,
            None => self.demands.next_search()?.0,
        };
        // A pending allocation pass may make the preemption unnecessary.
        Some(due.max(self.due.unwrap_or(0)))
    }

    pub(super) fn next_preemption(
        &mut self,
        now: Now,
        occupancy: &dyn Occupancy,
    ) -> Option<Preemption> {
        if let Some((agent, _)) = self.hold_back.preempted() {
            // The victims have ended. If no offer is on its way, the quotas or the client's demand have changed.
            if !self.work_queue.is_changed(agent) {
                self.hold_back.end_preemption(agent);
                self.enqueue_agent(now, agent);
            }
            return None;
        }
        let (due, client, first) = self.demands.next_search()?;
        if !now.reached(due) || self.due.is_some() && self.last_pass != Some(now.mono_ns) {
            return None;
        }
        let claimant = Claimant::new(self, client)
            .filter(|claimant| claimant.may_be_entitled() && !claimant.has_offer(occupancy));
        let Some(claimant) = claimant else {
            self.demands.restart(client, now.mono_ns);
            return None;
        };
        let (best, rest) = self.search(&claimant, first, occupancy);
        let Some((agent, preemption)) = best else {
            self.demands.search_failed(now, client, rest);
            return None;
        };
        if preemption.victims.is_empty() && self.hold_back.held_for(agent).is_none() {
            // Enough is free, so an allocation pass will make the offer.
            self.demands.restart(client, now.mono_ns);
            return None;
        }
        self.demands.preempted(now, client, agent);
        self.hold_back.begin_preemption(agent, client);
        self.enqueue_agent(now, agent);
        Some(preemption)
    }

    /// Returns the cheapest preemption on the agents from `first` on, and the first agent that was not examined.
    fn search(
        &self,
        claimant: &Claimant<'_>,
        first: AgentIndex,
        occupancy: &dyn Occupancy,
    ) -> (Option<(AgentIndex, Preemption)>, Option<AgentIndex>) {
        let mut agents = self.agents.iter_from(first).filter(|(_, agent)| agent.active);
        let plans = agents
            .by_ref()
            .take(AGENTS_PER_SEARCH)
            .filter_map(|(number, agent)| Some((number, claimant.plan(number, agent, occupancy)?)));
        let best = plans.min_by_key(|(_, preemption)| claimant.cost(preemption));
        (best, agents.next().map(|(number, _)| number))
    }

    /// Ends the wait of a client that wants no more offers, and releases the agent on which the client preempted.
    pub(super) fn end_demand(&mut self, client: NodeId) {
        self.demands.stop(client);
        if let Some((agent, _)) = self.hold_back.preempted().filter(|(_, other)| *other == client) {
            self.hold_back.end_preemption(agent);
            self.work_queue.add(agent);
        }
    }

    /// Returns `None` if preemption is off or the client wants no offers.
    pub(super) fn preemption_state(&self, id: NodeId) -> Option<PreemptionState> {
        self.config.preempt_after?;
        let claimant = Claimant::new(self, id)?;
        Some(match self.demands.state(id) {
            None => PreemptionState::NoDemand,
            _ if self.hold_back.preempted().is_some_and(|(_, client)| client == id) => {
                PreemptionState::Evicting
            }
            _ if !claimant.may_be_entitled() => PreemptionState::NotEntitled,
            Some(state) => state,
        })
    }
}
