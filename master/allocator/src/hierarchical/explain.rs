//! Builds explanations with the same rules that allocation passes use.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use mezzo_types::{Quantities, Resources};

use super::HierarchicalAllocator;
use super::agents::{Agent, AgentIndex};
use super::filter_cache::FilterCache;
use super::pass::{EligibleResources, RESOURCES_PER_CHECK};
use super::roles::{Client, NodeId, ROOT};
use super::scan_cache::scan_length;
use crate::{AgentGroup, Claim, ClaimStanding, Explanation, Obstacle, QuotaUsage, Subject};

/// Maximum number of (agent, framework) pairs that one explanation checks. That many checks take
/// tens of milliseconds, during which no offers are made. Beyond the limit, the frameworks at the
/// end of the allocation order are omitted.
const CHECKS_MAX: usize = 128 * 1024;

impl HierarchicalAllocator {
    /// Returns `None` if the framework, role or agent is unknown.
    pub(super) fn explanation(&self, subject: &Subject) -> Option<Explanation> {
        let agent = match subject {
            Subject::Agent(id) => Some(self.agent_numbers.get(id).copied()?),
            _ => None,
        };
        let agents = match agent {
            Some(number) => vec![(number, self.agents.get(number)?)],
            None => self.agents.iter().collect(),
        };

        let mut clients = self.clients_covered_by(subject);
        if clients.is_empty() && agent.is_none() {
            return None;
        }
        let positions = self.allocation_order();
        clients.sort_by_key(|client| positions.get(client).copied().unwrap_or(u64::MAX));

        // Limit the number of frameworks to explain, so that at most `CHECKS_MAX` (agent,
        // framework) pairs are checked. An agent with many reservations or port ranges is slow to
        // scan, so it counts as several agents.
        let scanned = agents.iter().map(|(_, agent)| scan_length(&agent.free().resources));
        let checks: usize = scanned.map(|resources| 1 + resources / RESOURCES_PER_CHECK).sum();
        let max_clients = (CHECKS_MAX / checks.max(1)).max(1);
        let omitted = clients.len().saturating_sub(max_clients) as u64;

        let mut explanation =
            Explanation { omitted, policy: self.policy_period, ..Explanation::default() };
        for client in clients.into_iter().take(max_clients) {
            let Some(client_info) = self.tree.client_of(client) else { continue };
            for (role, quota, consumed) in self.quotas.applying_to(client_info.quota_role) {
                let usage =
                    || QuotaUsage { quota: quota.clone(), consumed: Quantities::from(consumed) };
                explanation.quotas.entry(self.tree.path(role).into()).or_insert_with(usage);
            }
            let before = positions.get(&client).copied().unwrap_or_default();
            explanation.claims.push(self.explain_claim(client, client_info, before, &agents));
        }

        explanation.free = match agent {
            Some(_) => agents.iter().map(|(_, agent)| agent.free().resources.clone()).sum(),
            None => Resources::new(),
        };
        if let Some(agent) = agent.and_then(|number| self.agents.get(number)) {
            explanation.revocable = agent.pool().quantities();
            explanation.borrowed = agent.used().revocable().quantities();
        }
        explanation.inactive_agents =
            agents.iter().filter(|(_, agent)| !agent.active).count() as u64;
        Some(explanation)
    }

    /// Returns the clients (frameworks in roles) that an explanation of `subject` covers. For an
    /// agent, these are all clients.
    fn clients_covered_by(&self, subject: &Subject) -> Vec<NodeId> {
        match subject {
            Subject::Framework(framework) => self.tree.clients_of(framework),
            Subject::Role(role) => {
                let prefix = format!("{role}/");
                let is_below = |client: &NodeId| {
                    let client_role = self.tree.client_of(*client).map(|client| &client.role);
                    client_role.is_some_and(|other| **other == **role || other.starts_with(&prefix))
                };
                self.tree.clients().filter(is_below).collect()
            }
            Subject::Agent(_) => self.tree.clients().collect(),
        }
    }

    fn explain_claim(
        &self,
        id: NodeId,
        client: &Client,
        before: u64,
        agents: &[(AgentIndex, &Agent)],
    ) -> Claim {
        let state = self.frameworks.get(&client.framework);
        let held = self.tree.held(id);
        Claim {
            framework: client.framework.clone(),
            role: client.role.clone(),
            standing: match (&client.preferences, state.is_some_and(|state| state.active)) {
                (Some(_), _) => ClaimStanding::Waiting { before },
                (None, true) => ClaimStanding::Suppressed,
                (None, false) => ClaimStanding::Disconnected,
            },
            weight: self.tree.weight(&client.role).to_f64(),
            policy: self.tree.policy.values(&client.framework, &client.role),
            dominant: self.tree.cluster.dominant(held),
            held: held.into(),
            preemption: self.preemption_state(id),
            offer_holders: Vec::new(),
            agents: self.agent_groups(id, client, agents),
        }
    }

    /// Groups the agents with free resources by the reason why they are not offered to the client
    /// (a framework in a role).
    fn agent_groups(
        &self,
        id: NodeId,
        client: &Client,
        agents: &[(AgentIndex, &Agent)],
    ) -> Vec<AgentGroup> {
        let Some(preferences) = &client.preferences else { return Vec::new() };
        let mut groups = Vec::<AgentGroup>::new();
        for (number, agent) in agents {
            if !agent.active || agent.free().resources.is_empty() {
                continue;
            }

            let hold = self.hold_on(*number);
            let eligible = self.eligible(agent, client, preferences, hold);
            let cache = &mut FilterCache::default();
            let mut obstacle = self.obstacle(*number, agent, id, preferences, &eligible, cache);
            if obstacle.is_some() && hold.is_some_and(|hold| hold.id.client != id) {
                obstacle = Some(Obstacle::HeldBack);
            }
            if obstacle.is_none() && self.is_limited(id) {
                obstacle = self.demand_obstacle(id, agent, &eligible);
            }

            let has_same_obstacle = |group: &&mut AgentGroup| match (&group.obstacle, &obstacle) {
                (Some(left), Some(right)) => left.is_same_variant(right),
                (left, right) => left == right,
            };
            match groups.iter_mut().find(has_same_obstacle) {
                Some(group) => {
                    group.agents += 1;
                    group.obstacle = group.obstacle.min(obstacle);
                }
                None => groups.push(AgentGroup { obstacle, agents: 1, example: agent.id.clone() }),
            }
        }

        groups.sort_by_key(|group| std::cmp::Reverse(group.agents));
        groups
    }

    /// Returns why the scans of a client (a framework in a role) pass the agent.
    fn demand_obstacle(
        &self,
        client: NodeId,
        agent: &Agent,
        eligible: &EligibleResources,
    ) -> Option<Obstacle> {
        let mut obstacle = Obstacle::Demands;
        for (_, wait) in self.demands.of(client) {
            if !agent.has_room_for(&wait.demand) {
                continue;
            }

            if wait.demand.fits(eligible.resources(agent)) {
                return None;
            } else if eligible.by_limit {
                obstacle = Obstacle::Limit;
            } else if eligible.by_headroom {
                obstacle = Obstacle::Headroom;
            }
        }
        Some(obstacle)
    }

    /// Returns the position in the allocation order of each client (a framework in a role) that
    /// wants offers.
    fn allocation_order(&self) -> BTreeMap<NodeId, u64> {
        let mut positions = BTreeMap::new();
        let _: ControlFlow<()> = self.tree.visit(ROOT, |client, _| {
            positions.insert(client, positions.len() as u64);
            ControlFlow::Continue(())
        });
        positions
    }
}
