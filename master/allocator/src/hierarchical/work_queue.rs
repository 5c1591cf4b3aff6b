//! The work queue for allocation passes.
//!
//! An agent whose resources changed is considered for all clients (frameworks in roles). If only a
//! client's preferences changed, the agents are considered for that client alone. The other clients
//! have already declined the free resources or cannot use them. The cost of an event therefore
//! depends on what it affects, not on the number of agents times frameworks.
//!
//! Mesos instead scans all agents every second.

use std::collections::BTreeMap;

use super::agent_set::AgentSet;
use super::agents::AgentIndex;
use super::roles::NodeId;

/// Maximum number of concurrent rounds. A *round* checks every agent with free resources, but only
/// for the frameworks in one subtree of the role tree. With more rounds than this, checking all
/// agents for all frameworks is cheaper.
const ROUNDS_MAX: usize = 16;

/// Agents and clients (frameworks in roles) that the next passes must consider.
#[derive(Default)]
pub(super) struct WorkQueue {
    /// The *candidates*: active agents with enough free resources for an offer. Only these agents
    /// are queued.
    candidates: AgentSet,
    /// Agents whose resources changed, to be checked for every framework. They are taken
    /// round-robin, starting at the agent `next_changed`, so that a frequently changing agent
    /// cannot starve the rest.
    changed: AgentSet,
    next_changed: AgentIndex,
    /// Agents to check only for the listed clients (frameworks in roles), because those clients'
    /// decline filters on the agent have expired.
    per_client: BTreeMap<AgentIndex, Vec<NodeId>>,
    /// Rounds in progress. A *round* checks every agent with free resources, but only for the
    /// frameworks in one subtree of the role tree. Each entry has the root of that subtree and the
    /// number of agents left to check.
    rounds: Vec<(NodeId, u64)>,
    /// The next agent that the entries of `rounds` check. They all share this cursor, which wraps
    /// around after the last agent.
    next: AgentIndex,
}

/// A unit of work: an agent, and the frameworks that may be offered its resources.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Item {
    AllClients(AgentIndex),
    Subtrees(AgentIndex, Vec<NodeId>),
}

impl WorkQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.per_client.is_empty() && self.rounds.is_empty()
    }

    /// Returns the number of agents that are queued to be checked for every framework.
    pub(super) fn changed_count(&self) -> usize {
        self.changed.len() as usize
    }

    #[cfg(test)]
    pub(super) fn has_no_candidates(&self) -> bool {
        self.candidates.is_empty()
    }

    pub(super) fn set_candidate(&mut self, agent: AgentIndex, is_candidate: bool) {
        if is_candidate {
            if self.candidates.insert(agent) {
                // A round (a scan of all candidate agents) ends after a fixed number of agents, and
                // the new candidate may use up one of those steps. Give each round one more step,
                // so that it still reaches every agent.
                for (_, left) in &mut self.rounds {
                    *left += 1;
                }
            }
        } else if self.candidates.remove(agent) {
            self.changed.remove(agent);
            self.per_client.remove(&agent);
            if self.candidates.is_empty() {
                self.rounds.clear();
            }
        }
    }

    pub(super) fn is_candidate(&self, agent: AgentIndex) -> bool {
        self.candidates.contains(agent)
    }

    /// Returns the first candidate at or after `from`.
    pub(super) fn next_candidate(&self, from: AgentIndex) -> Option<AgentIndex> {
        self.candidates.next(from)
    }

    pub(super) fn is_changed(&self, agent: AgentIndex) -> bool {
        self.changed.contains(agent)
    }

    /// Queues a changed agent for all clients (frameworks in roles).
    pub(super) fn add(&mut self, agent: AgentIndex) {
        if self.is_candidate(agent) {
            self.changed.insert(agent);
        }
    }

    /// Queues every agent that has enough free resources, to be considered for all clients
    /// (frameworks in roles).
    pub(super) fn add_all(&mut self) {
        self.changed.insert_all(&self.candidates);
        self.rounds.clear();
        self.per_client.clear();
    }

    /// Queues the agent for one client (a framework in a role).
    pub(super) fn add_for_client(&mut self, agent: AgentIndex, client: NodeId) {
        if self.is_candidate(agent) && !self.changed.contains(agent) {
            let clients = self.per_client.entry(agent).or_default();
            if clients.last() != Some(&client) {
                clients.push(client);
            }
        }
    }

    /// Queues all agents with enough free resources, to be checked only for the frameworks below
    /// `node` in the role tree. Such a scan is called a *round*.
    pub(super) fn start_round(&mut self, node: NodeId) {
        let candidate_count = self.candidates.len();
        // There is nothing to add if all agents with enough free resources are already queued for
        // every framework.
        if candidate_count == self.changed.len() {
            return;
        }

        if let Some((_, left)) = self.rounds.iter_mut().find(|(other, _)| *other == node) {
            *left = candidate_count;
        } else if self.rounds.len() < ROUNDS_MAX {
            self.rounds.push((node, candidate_count));
        } else {
            self.add_all();
        }
    }

    /// Takes the next agent to consider, with the clients (frameworks in roles) to consider it for.
    pub(super) fn next(&mut self) -> Option<Item> {
        let first = AgentIndex::default();
        let changed = self.changed.next(self.next_changed).or_else(|| self.changed.next(first));
        if let Some(agent) = changed {
            self.changed.remove(agent);
            self.per_client.remove(&agent);
            self.next_changed = if self.changed.is_empty() { first } else { agent.successor() };
            return Some(Item::AllClients(agent));
        }

        if let Some((agent, clients)) = self.per_client.pop_first() {
            return Some(Item::Subtrees(agent, clients));
        }

        if self.rounds.is_empty() {
            return None;
        }
        let next = self.candidates.next(self.next).or_else(|| self.candidates.next(first))?;
        self.next = next.successor();
        let nodes = self.rounds.iter().map(|(node, _)| *node).collect();
        self.rounds.retain_mut(|(_, left)| {
            *left -= 1;
            *left > 0
        });
        if self.rounds.is_empty() {
            self.next = first;
        }
        Some(Item::Subtrees(next, nodes))
    }

    /// Takes the work for one agent out of turn.
    pub(super) fn take(&mut self, agent: AgentIndex) -> Option<Item> {
        let mut nodes = self.per_client.remove(&agent).unwrap_or_default();
        if self.changed.remove(agent) {
            return Some(Item::AllClients(agent));
        }
        nodes.extend(self.rounds.iter().map(|(node, _)| *node));
        (!nodes.is_empty()).then_some(Item::Subtrees(agent, nodes))
    }

    /// Cancels the scan of all agents that `start_round` began for the role `node`. Called when the
    /// role has reached its quota limit.
    pub(super) fn end_round(&mut self, node: NodeId) {
        self.rounds.retain(|(other, _)| *other != node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agent(number: u32) -> AgentIndex {
        AgentIndex::from(number)
    }

    fn work_queue(candidates: u32) -> WorkQueue {
        let mut work_queue = WorkQueue::default();
        for number in 0..candidates {
            work_queue.set_candidate(agent(number), true);
        }
        work_queue
    }

    #[test]
    fn yields_changed_agents_then_expired_filters_then_rounds() {
        let mut work_queue = work_queue(3);
        let first_node = NodeId::from(1);
        let second_node = NodeId::from(2);
        assert!(work_queue.is_empty(), "becoming a candidate does not queue an agent");

        work_queue.start_round(first_node);
        work_queue.add_for_client(agent(1), second_node);
        work_queue.add_for_client(agent(2), second_node);
        work_queue.add(agent(2));
        work_queue.add(agent(9));
        assert_eq!(work_queue.next(), Some(Item::AllClients(agent(2))));
        assert_eq!(work_queue.next(), Some(Item::Subtrees(agent(1), vec![second_node])));
        assert_eq!(work_queue.next(), Some(Item::Subtrees(agent(0), vec![first_node])));

        // A second round (scan of all agents) joins the running round at its current agent, and
        // wraps around to visit the agents that it missed.
        work_queue.start_round(second_node);
        assert_eq!(
            work_queue.next(),
            Some(Item::Subtrees(agent(1), vec![first_node, second_node]))
        );
        assert_eq!(
            work_queue.next(),
            Some(Item::Subtrees(agent(2), vec![first_node, second_node]))
        );
        assert_eq!(work_queue.next(), Some(Item::Subtrees(agent(0), vec![second_node])));
        assert!(work_queue.is_empty());
        assert_eq!(work_queue.next(), None);
    }

    #[test]
    fn skips_removed_candidates() {
        let mut work_queue = work_queue(2);
        work_queue.add_all();
        work_queue.set_candidate(agent(0), false);
        assert_eq!(work_queue.next(), Some(Item::AllClients(agent(1))));
        work_queue.add_for_client(agent(1), NodeId::from(1));
        work_queue.start_round(NodeId::from(1));
        work_queue.set_candidate(agent(1), false);
        assert!(work_queue.is_empty());
    }

    #[test]
    fn too_many_rounds_queue_agents_for_all_clients() {
        let mut work_queue = work_queue(1);
        for node in 0..=ROUNDS_MAX as u32 {
            work_queue.start_round(NodeId::from(node));
        }
        assert_eq!(work_queue.next(), Some(Item::AllClients(agent(0))));
        assert!(work_queue.is_empty());
    }
}
