//! Keeps the demands of a client (a framework in a role), and the agents held for them, in step
//! with its calls.

use mezzo_types::{FrameworkId, Now, Quantities};

use super::HierarchicalAllocator;
use super::demands::DemandId;
use super::roles::NodeId;
use super::searches::AGENTS_PER_STEP;
use crate::{DEMANDS_MAX, Demand, OfferAnswer};

impl HierarchicalAllocator {
    fn subscribed_client(&self, framework: &FrameworkId, role: &str) -> Option<NodeId> {
        let state = self.frameworks.get(framework)?;
        if !state.active || !state.options.roles.contains(role) {
            return None;
        }
        self.tree.find(framework, role)
    }

    pub(super) fn state_demands(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        role: &str,
        demands: Vec<Demand>,
    ) {
        let Some(client) = self.subscribed_client(framework, role) else { return };

        let is_known = |new: &Demand| self.demands.of(client).any(|(_, old)| old.demand == *new);
        let has_new_demand = !demands.iter().all(is_known);
        self.replace_demands(client, demands, true);
        for (number, id) in self.hold_back.holds_of(client) {
            if let (Some(agent), Some(wait)) = (self.agents.get(number), self.demands.get(id))
                && !agent.suits(now, &wait.demand)
            {
                self.release_agents(id);
            }
        }

        self.start_demands(now, client);
        if has_new_demand && self.is_limited(client) && self.tree.is_live(client) {
            // The scan begins before a REVIVE can arrive, and must not skip an agent that was
            // declined for other tasks: that agent may be the only one in its zone.
            self.rescan_declined(client);
            self.offer_filters.forget_client(client);
            self.renew_limited_offers(client);
        } else {
            self.sync_scans(client);
        }
        self.schedule(now);
    }

    pub(super) fn set_limited(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        role: &str,
        is_limited: bool,
    ) {
        let Some(client) = self.subscribed_client(framework, role) else { return };
        let was_limited = self.is_limited(client);
        if is_limited {
            self.limited_clients.insert(client);
        } else {
            self.limited_clients.remove(&client);
        }

        if self.is_limited(client) != was_limited {
            self.work_queue.end_round(client);
            self.sync_scans(client);
            self.schedule_clients(now, vec![client]);
        }
    }

    /// Starts the scans of new and changed demands, or stops all scans if the client needs none.
    fn sync_scans(&mut self, client: NodeId) {
        let needs_scans = self.is_limited(client) && self.tree.is_live(client);
        for (id, wait) in self.demands.of(client) {
            match &wait.demand.agent {
                _ if !needs_scans => self.scans.stop(id),
                None => self.scans.start(id, wait),
                Some(only) => {
                    if let Some(number) = self.agent_numbers.get(only) {
                        self.work_queue.add_for_client(*number, client);
                    }
                }
            }
        }
    }

    /// Invalidates the scans of the demands that fit a declined agent. Call this before the
    /// client's decline filters are cleared.
    pub(super) fn rescan_declined(&mut self, client: NodeId) {
        if !self.limited_clients.contains(&client) {
            return;
        }

        for (id, wait) in self.demands.of(client) {
            let mut declined =
                self.offer_filters.agents_of(client).filter_map(|number| self.agents.get(number));
            let mut examined = declined.by_ref().take(AGENTS_PER_STEP);
            // Leave a longer list to the scan, which does not block the allocator.
            if examined.any(|agent| agent.has_room_for(&wait.demand)) || declined.next().is_some() {
                self.scans.invalidate(id);
            }
        }
    }

    /// Queues the agents that a client with limited offers gets instead of a round.
    pub(super) fn renew_limited_offers(&mut self, client: NodeId) {
        self.sync_scans(client);
        for (id, _) in self.demands.of(client) {
            self.scans.queue_examples(id, &mut self.work_queue);
        }

        let Some(info) = self.tree.client_of(client) else { return };
        for agent in self.reserved_agents.usable_by(&info.role) {
            self.work_queue.add_for_client(agent, client);
        }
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
            self.scans.stop(id);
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
            self.scans.stop(id);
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
