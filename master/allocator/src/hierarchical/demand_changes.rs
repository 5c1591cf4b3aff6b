//! Keeps the demands of a client (a framework in a role), and the agents held for them, in step
//! with its calls.

use mezzo_types::{FrameworkId, Now, Quantities};

use super::HierarchicalAllocator;
use super::demands::DemandId;
use super::roles::NodeId;
use crate::{DEMANDS_MAX, Demand, OfferAnswer};

impl HierarchicalAllocator {
    pub(super) fn state_demands(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        role: &str,
        demands: Vec<Demand>,
    ) {
        let state = self.frameworks.get(framework);
        if !state.is_some_and(|state| state.active && state.options.roles.contains(role)) {
            return;
        }
        let Some(client) = self.tree.find(framework, role) else { return };

        self.replace_demands(client, demands, true);
        for (number, id) in self.hold_back.holds_of(client) {
            if let (Some(agent), Some(wait)) = (self.agents.get(number), self.demands.get(id))
                && !agent.suits(now, &wait.demand)
            {
                self.release_agents(id);
            }
        }

        self.start_demands(now, client);
        self.schedule(now);
    }

    /// Starts the waits of a client that wants offers. Without stated demands, its own minimum
    /// offer sizes count.
    pub(super) fn start_demands(&mut self, now: Now, client: NodeId) {
        let Some(info) = self.tree.client_of(client) else { return };
        let Some(preferences) = &info.preferences else { return };
        let top_role = info.top;

        if !self.demands.is_stated(client) {
            let mut demands = Vec::new();
            if preferences.has_own_minimum {
                let sizes = preferences.minimum.iter().filter(|size| !size.is_zero());
                for quantities in sizes.take(DEMANDS_MAX).map(Quantities::from) {
                    demands.push(Demand { quantities, preempt: true, ..Demand::default() });
                }
            }
            self.replace_demands(client, demands, false);
        }
        self.demands.start(now, client, top_role);
    }

    /// Ends the waits of a client that wants no more offers, and keeps its demands.
    pub(super) fn stop_demands(&mut self, client: NodeId) {
        for id in self.demands.ids(client) {
            self.demands.stop(id);
            self.release_agents(id);
        }
    }

    pub(super) fn replace_demands(
        &mut self,
        client: NodeId,
        demands: Vec<Demand>,
        is_stated: bool,
    ) {
        for id in self.demands.replace(client, demands, is_stated) {
            self.release_agents(id);
        }
    }

    /// Offers the agents that are held for the demand to all clients again.
    fn release_agents(&mut self, id: DemandId) {
        for agent in self.hold_back.forget_demand(id) {
            self.work_queue.add(agent);
        }
    }

    pub(super) fn record_answer(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        answer: &OfferAnswer<'_>,
    ) {
        let first = answer.offered.iter().next();
        if let Some(role) = first.and_then(|resource| resource.allocation_role.as_deref())
            && let Some(client) = self.tree.find(framework, role)
            && let Some(number) = self.agent_numbers.get(answer.agent).copied()
            && let Some(agent) = self.agents.get(number)
        {
            self.demands.answered(now, client, agent, answer);
            self.hand_over_declined(now, number, answer);
        }
    }
}
