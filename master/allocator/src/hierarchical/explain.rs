//! Builds explanations with the same rules that allocation passes use.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use mezzo_types::{Quantities, Resources};

use super::HierarchicalAllocator;
use super::agents::{Agent, AgentNo};
use super::filter_cache::FilterCache;
use super::pass::RESOURCES_PER_CHECK;
use super::roles::{Client, NodeId, ROOT};
use super::scan_cache::scan_length;
use crate::{AgentGroup, Claim, ClaimStanding, Explanation, Obstacle, QuotaUsage, Subject};

/// Maximum number of (agent, framework) pairs that one explanation checks. That many checks take tens of milliseconds,
/// during which no offers are made. Beyond the limit, the frameworks at the end of the allocation order are omitted.
const CHECKS: usize = 128 * 1024;

impl HierarchicalAllocator {
    /// Returns `None` if the framework, role or agent is unknown.
    pub(super) fn explanation(&self, subject: &Subject) -> Option<Explanation> {
        let agent = match subject {
            Subject::Agent(id) => Some(self.numbers.get(id).copied()?),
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
        let turns = self.turns();
        clients.sort_by_key(|client| turns.get(client).copied().unwrap_or(u64::MAX));
        // Limit the number of frameworks to explain, so that at most `CHECKS` (agent, framework) pairs are checked. An
        // agent with many reservations or port ranges is slow to scan, so it counts as several agents.
        let scanned = agents.iter().map(|(_, agent)| scan_length(&agent.left().resources));
        let checks: usize = scanned.map(|resources| 1 + resources / RESOURCES_PER_CHECK).sum();
        let most = (CHECKS / checks.max(1)).max(1);
        let left_out = clients.len().saturating_sub(most) as u64;
        let mut explanation = Explanation { left_out, ..Explanation::default() };
        for client in clients.into_iter().take(most) {
            let Some(who) = self.tree.client_of(client) else { continue };
            if let Some(quota) = self.quotas.get(who.top) {
                let consumed =
                    self.quotas.consumed(who.top).map(Quantities::from).unwrap_or_default();
                let book = QuotaUsage { quota: quota.clone(), consumed };
                explanation.quotas.insert(self.tree.path(who.top).into(), book);
            }
            let before = turns.get(&client).copied().unwrap_or_default();
            explanation.claims.push(self.claim(client, who, before, &agents));
        }
        explanation.free = match agent {
            Some(_) => agents.iter().map(|(_, agent)| agent.left().resources.clone()).sum(),
            None => Resources::new(),
        };
        explanation.inactive_agents =
            agents.iter().filter(|(_, agent)| !agent.active).count() as u64;
        Some(explanation)
    }

    /// Returns the clients (frameworks in roles) that an explanation of `subject` covers. For an agent, these are all
    /// clients.
    fn clients_covered_by(&self, subject: &Subject) -> Vec<NodeId> {
        match subject {
            Subject::Framework(framework) => self.tree.clients_of(framework),
            Subject::Role(role) => {
                let below = format!("{role}/");
                let is_below = |client: &NodeId| {
                    let role_of = self.tree.client_of(*client).map(|client| &client.role);
                    role_of.is_some_and(|other| **other == **role || other.starts_with(&below))
                };
                self.tree.clients().filter(is_below).collect()
            }
            Subject::Agent(_) => self.tree.clients().collect(),
        }
    }

    fn claim(
        &self,
        id: NodeId,
        client: &Client,
        before: u64,
        agents: &[(AgentNo, &Agent)],
    ) -> Claim {
        let known = self.frameworks.get(&client.framework);
        let held = self.tree.held(id);
        Claim {
            framework: client.framework.clone(),
            role: client.role.clone(),
            standing: match (&client.preferences, known.is_some_and(|known| known.active)) {
                (Some(_), _) => ClaimStanding::Waiting { before },
                (None, true) => ClaimStanding::Suppressed,
                (None, false) => ClaimStanding::Disconnected,
            },
            weight: self.tree.weight(&client.role).to_f64(),
            dominant: self.tree.cluster.dominant(held),
            held: held.into(),
            agents: self.verdicts(id, client, agents),
        }
    }

    /// Groups the agents with free resources by the reason why they are not offered to the client (a framework in a
    /// role).
    fn verdicts(
        &self,
        id: NodeId,
        client: &Client,
        agents: &[(AgentNo, &Agent)],
    ) -> Vec<AgentGroup> {
        let Some(preferences) = &client.preferences else { return Vec::new() };
        let mut verdicts = Vec::<AgentGroup>::new();
        for (number, agent) in agents {
            if !agent.active || agent.left().resources.is_empty() {
                continue;
            }
            let eligible = self.eligible(agent, client, preferences);
            let kept = self.hold_back.keeps(*number).filter(|other| *other != id);
            let obstacle = match kept {
                Some(_) => Some(Obstacle::Kept),
                None => self.obstacle(
                    *number,
                    agent,
                    id,
                    preferences,
                    &eligible,
                    &mut FilterCache::default(),
                ),
            };
            let is_like = |verdict: &&mut AgentGroup| match (&verdict.obstacle, &obstacle) {
                (Some(one), Some(other)) => one.is_like(other),
                (one, other) => one == other,
            };
            match verdicts.iter_mut().find(is_like) {
                Some(verdict) => {
                    verdict.agents += 1;
                    verdict.obstacle = verdict.obstacle.min(obstacle);
                }
                None => {
                    verdicts.push(AgentGroup { obstacle, agents: 1, example: agent.id.clone() })
                }
            }
        }
        verdicts.sort_by_key(|verdict| std::cmp::Reverse(verdict.agents));
        verdicts
    }

    /// Returns the position in the allocation order of each client (a framework in a role) that wants offers.
    fn turns(&self) -> BTreeMap<NodeId, u64> {
        let mut turns = BTreeMap::new();
        let _: ControlFlow<()> = self.tree.visit(ROOT, |client, _| {
            turns.insert(client, turns.len() as u64);
            ControlFlow::Continue(())
        });
        turns
    }
}
