//! Decline filters by client (a framework in a role) and agent.
//!
//! A filter blocks offers of the declined resources or a subset. A larger offer, for example after
//! a task ended, is not blocked. Every client can have filters on every agent, so a filter is kept
//! small and shares its resource list with the declined offer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_types::Resources;

use super::agent_set::AgentSet;
use super::agents::AgentIndex;
use super::filter_budget::{DeclinedResources, Usage};
use super::filter_cache::FilterCache;
use super::roles::NodeId;

/// Maximum decline filters of one client (a framework in a role) on one agent. This bounds the cost
/// of a framework that keeps declining different combinations. At the limit, a new filter replaces
/// the filter that expires first.
const FILTERS_PER_PAIR_MAX: usize = 8;

/// To save memory, a new decline filter shares its resource list with an existing filter that has
/// an equal list. The search for such a match covers this many of the agent's filters on each side
/// of the new filter.
const NEIGHBOURS: usize = 8;

struct OfferFilter {
    client: NodeId,
    declined: DeclinedResources,
    /// Expiry time, in monotonic nanoseconds.
    until: u64,
}

/// All decline filters that have not expired.
#[derive(Default)]
pub(super) struct OfferFilters {
    /// Decline filters indexed by agent, then sorted by client (a framework in a role).
    by_agent: Vec<Vec<OfferFilter>>,
    /// The earliest expiry time of a decline filter, for each agent that has decline filters.
    expiries: BTreeSet<(u64, AgentIndex)>,
    /// The agents on which each client (a framework in a role) has decline filters.
    agents_by_client: BTreeMap<NodeId, AgentSet>,
}

impl OfferFilters {
    pub(super) fn refuse(
        &mut self,
        client: NodeId,
        agent: AgentIndex,
        declined: Resources,
        until: u64,
        usage: &Arc<Usage>,
    ) {
        if self.by_agent.len() <= agent.index() {
            self.by_agent.resize_with(agent.index() + 1, Vec::new);
        }

        self.change(agent, |filters| {
            let range = client_range(filters, client);
            if filters[range.clone()].iter().any(|filter| {
                filter.until >= until && filter.declined.resources().contains(&declined)
            }) {
                return;
            }

            // Drop the filters that the new filter covers.
            let first = range.start;
            let mut end = range.end;
            for index in range.rev() {
                if filters[index].until <= until
                    && declined.contains(filters[index].declined.resources())
                {
                    filters.remove(index);
                    end -= 1;
                }
            }

            if end - first >= FILTERS_PER_PAIR_MAX
                && let Some(soonest) = (first..end).min_by_key(|index| filters[*index].until)
            {
                filters.remove(soonest);
                end -= 1;
            }

            let neighbours = filters[end.saturating_sub(NEIGHBOURS)..].iter().take(2 * NEIGHBOURS);
            let declined =
                DeclinedResources::new(declined, usage, neighbours.map(|other| &other.declined));
            filters.insert(end, OfferFilter { client, declined, until });
        });

        self.agents_by_client.entry(client).or_default().insert(agent);
    }

    /// Returns the time at which the decline filters of a client (a framework in a role) stop
    /// blocking the offer, or `None` if they do not block it.
    pub(super) fn blocks(
        &self,
        client: NodeId,
        agent: AgentIndex,
        offer: &Resources,
        cache: &mut FilterCache,
    ) -> Option<u64> {
        let filters = self.by_agent.get(agent.index()).filter(|filters| !filters.is_empty())?;
        let client_filters = filters[client_range(filters, client)].iter();
        client_filters
            .filter(|filter| cache.contains(&filter.declined, offer))
            .map(|filter| filter.until)
            .max()
    }

    /// Removes expired decline filters and returns their agents and clients (frameworks in roles).
    pub(super) fn expire(&mut self, now_ns: u64) -> Vec<(AgentIndex, NodeId)> {
        let mut expired = Vec::new();
        while let Some(&(until, agent)) = self.expiries.first()
            && until <= now_ns
        {
            let from = expired.len();
            self.change(agent, |filters| {
                filters.retain(|filter| {
                    let is_live = filter.until > now_ns;
                    if !is_live {
                        expired.push((agent, filter.client));
                    }
                    is_live
                });
            });
            for (_, client) in &expired[from..] {
                self.prune_client_agent(*client, agent);
            }
        }
        expired
    }

    /// Returns the agents on which a client (a framework in a role) has decline filters.
    pub(super) fn agents_of(&self, client: NodeId) -> impl Iterator<Item = AgentIndex> {
        self.agents_by_client.get(&client).into_iter().flat_map(AgentSet::iter)
    }

    pub(super) fn next_expiry(&self) -> Option<u64> {
        self.expiries.first().map(|(until, _)| *until)
    }

    pub(super) fn forget_client(&mut self, client: NodeId) {
        self.forget_clients(&BTreeSet::from([client]));
    }

    /// Removes the decline filters of many clients (frameworks in roles), with one scan of each
    /// agent's filters.
    pub(super) fn forget_clients(&mut self, clients: &BTreeSet<NodeId>) {
        let mut agents = AgentSet::default();
        for client_agents in
            clients.iter().filter_map(|client| self.agents_by_client.remove(client))
        {
            agents.insert_all(&client_agents);
        }
        for agent in agents.iter() {
            self.change(agent, |filters| {
                filters.retain(|filter| !clients.contains(&filter.client));
            });
        }
    }

    pub(super) fn forget_agent(&mut self, agent: AgentIndex) {
        let mut removed = Vec::new();
        self.change(agent, |filters| removed = std::mem::take(filters));
        for filter in removed {
            self.prune_client_agent(filter.client, agent);
        }
    }

    /// Removes `agent` from the client's list of filtered agents, unless the client still has a
    /// filter on that agent. A client is a framework in a role.
    fn prune_client_agent(&mut self, client: NodeId, agent: AgentIndex) {
        if self
            .by_agent
            .get(agent.index())
            .is_some_and(|filters| !client_range(filters, client).is_empty())
        {
            return;
        }

        if let Some(agents) = self.agents_by_client.get_mut(&client) {
            agents.remove(agent);
            if agents.is_empty() {
                self.agents_by_client.remove(&client);
            }
        }
    }

    /// Changes an agent's decline filters and updates its earliest expiry.
    fn change(&mut self, agent: AgentIndex, change: impl FnOnce(&mut Vec<OfferFilter>)) {
        let Some(filters) = self.by_agent.get_mut(agent.index()) else { return };
        let earliest_expiry =
            |filters: &[OfferFilter]| filters.iter().map(|filter| filter.until).min();
        let before = earliest_expiry(filters);

        change(filters);
        // Shrink the vector after many filters were removed, because the memory budget for decline
        // filters does not count unused capacity.
        if filters.capacity() > 4 * (filters.len() + FILTERS_PER_PAIR_MAX) {
            filters.shrink_to(2 * filters.len());
        }

        let after = earliest_expiry(filters);
        if before != after {
            if let Some(before) = before {
                self.expiries.remove(&(before, agent));
            }
            self.expiries.extend(after.map(|end| (end, agent)));
        }
    }
}

/// Returns the range of the client's decline filters in an agent's list. A client is a framework in
/// a role.
fn client_range(filters: &[OfferFilter], client: NodeId) -> std::ops::Range<usize> {
    let start = filters.partition_point(|filter| filter.client < client);
    let client_filters = filters[start..].iter().take_while(|filter| filter.client == client);
    start..start + client_filters.count()
}
