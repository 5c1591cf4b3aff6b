//! Decline filters by client (a framework in a role) and agent.
//!
//! A filter blocks offers of the declined resources or a subset. A larger offer, for example after a task ended, is
//! not blocked. Every client can have filters on every agent, so a filter is kept small and shares its resource list
//! with the declined offer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_types::Resources;

use super::agent_set::AgentSet;
use super::agents::AgentNo;
use super::filter_budget::{DeclinedResources, Usage};
use super::filter_cache::FilterCache;
use super::roles::NodeId;

/// Maximum decline filters of one client (a framework in a role) on one agent. This bounds the cost of a framework that
/// keeps declining different combinations. At the limit, a new filter replaces the filter that expires first.
const PER_PAIR: usize = 8;

/// To save memory, a new decline filter shares its resource list with an existing filter that has an equal list. The
/// search for such a match covers this many of the agent's filters on each side of the new filter.
const NEIGHBOURS: usize = 8;

struct OfferFilter {
    client: NodeId,
    refused: DeclinedResources,
    /// Expiry time, in monotonic nanoseconds.
    until: u64,
}

/// All decline filters that have not expired.
#[derive(Default)]
pub(super) struct OfferFilters {
    /// Decline filters indexed by agent, then sorted by client (a framework in a role).
    on: Vec<Vec<OfferFilter>>,
    /// The earliest expiry time of a decline filter, for each agent that has decline filters.
    ends: BTreeSet<(u64, AgentNo)>,
    /// The agents on which each client (a framework in a role) has decline filters.
    by: BTreeMap<NodeId, AgentSet>,
}

impl OfferFilters {
    pub(super) fn refuse(
        &mut self,
        client: NodeId,
        agent: AgentNo,
        refused: Resources,
        until: u64,
        usage: &Arc<Usage>,
    ) {
        if self.on.len() <= agent.at() {
            self.on.resize_with(agent.at() + 1, Vec::new);
        }
        self.change(agent, |all| {
            let own = of(all, client);
            if all[own.clone()]
                .iter()
                .any(|r| r.until >= until && r.refused.resources().contains(&refused))
            {
                return;
            }
            let first = own.start;
            let mut end = own.end;
            for at in own.rev() {
                if all[at].until <= until && refused.contains(all[at].refused.resources()) {
                    all.remove(at);
                    end -= 1;
                }
            }
            if end - first >= PER_PAIR
                && let Some(soonest) = (first..end).min_by_key(|at| all[*at].until)
            {
                all.remove(soonest);
                end -= 1;
            }
            let neighbours = all[end.saturating_sub(NEIGHBOURS)..].iter().take(2 * NEIGHBOURS);
            let refused =
                DeclinedResources::new(refused, usage, neighbours.map(|other| &other.refused));
            all.insert(end, OfferFilter { client, refused, until });
        });
        self.by.entry(client).or_default().insert(agent);
    }

    /// Returns the time at which the decline filters of a client (a framework in a role) stop blocking the offer, or
    /// `None` if they do not block it.
    pub(super) fn blocks(
        &self,
        client: NodeId,
        agent: AgentNo,
        offer: &Resources,
        cache: &mut FilterCache,
    ) -> Option<u64> {
        let all = self.on.get(agent.at()).filter(|all| !all.is_empty())?;
        let own = all[of(all, client)].iter();
        own.filter(|filter| cache.contains(&filter.refused, offer)).map(|filter| filter.until).max()
    }

    /// Removes expired decline filters and returns their agents and clients (frameworks in roles).
    pub(super) fn expire(&mut self, now_ns: u64) -> Vec<(AgentNo, NodeId)> {
        let mut ended = Vec::new();
        while let Some(&(until, agent)) = self.ends.first()
            && until <= now_ns
        {
            let from = ended.len();
            self.change(agent, |all| {
                all.retain(|filter| {
                    let lasts = filter.until > now_ns;
                    if !lasts {
                        ended.push((agent, filter.client));
                    }
                    lasts
                });
            });
            for (_, client) in &ended[from..] {
                self.settle(*client, agent);
            }
        }
        ended
    }

    pub(super) fn next_end(&self) -> Option<u64> {
        self.ends.first().map(|(until, _)| *until)
    }

    pub(super) fn forget_client(&mut self, client: NodeId) {
        self.forget_clients(&BTreeSet::from([client]));
    }

    /// Removes the decline filters of many clients (frameworks in roles), with one scan of each agent's filters.
    pub(super) fn forget_clients(&mut self, clients: &BTreeSet<NodeId>) {
        let mut agents = AgentSet::default();
        for own in clients.iter().filter_map(|client| self.by.remove(client)) {
            agents.insert_all(&own);
        }
        for agent in agents.iter() {
            self.change(agent, |all| all.retain(|filter| !clients.contains(&filter.client)));
        }
    }

    pub(super) fn forget_agent(&mut self, agent: AgentNo) {
        let mut gone = Vec::new();
        self.change(agent, |all| gone = std::mem::take(all));
        for filter in gone {
            self.settle(filter.client, agent);
        }
    }

    /// Removes `agent` from the client's list of filtered agents, unless the client still has a filter on that agent. A
    /// client is a framework in a role.
    fn settle(&mut self, client: NodeId, agent: AgentNo) {
        if self.on.get(agent.at()).is_some_and(|all| !of(all, client).is_empty()) {
            return;
        }
        if let Some(agents) = self.by.get_mut(&client) {
            agents.remove(agent);
            if agents.is_empty() {
                self.by.remove(&client);
            }
        }
    }

    /// Changes an agent's decline filters and updates its earliest expiry.
    fn change(&mut self, agent: AgentNo, change: impl FnOnce(&mut Vec<OfferFilter>)) {
        let Some(all) = self.on.get_mut(agent.at()) else { return };
        let first = |all: &[OfferFilter]| all.iter().map(|filter| filter.until).min();
        let before = first(all);
        change(all);
        // Shrink the vector after many filters were removed, because the memory budget for decline filters does not
        // count unused capacity.
        if all.capacity() > 4 * (all.len() + PER_PAIR) {
            all.shrink_to(2 * all.len());
        }
        let after = first(all);
        if before != after {
            if let Some(before) = before {
                self.ends.remove(&(before, agent));
            }
            self.ends.extend(after.map(|end| (end, agent)));
        }
    }
}

/// Returns the range of the client's decline filters in an agent's list. A client is a framework in a role.
fn of(all: &[OfferFilter], client: NodeId) -> std::ops::Range<usize> {
    let start = all.partition_point(|filter| filter.client < client);
    let own = all[start..].iter().take_while(|filter| filter.client == client);
    start..start + own.count()
}
