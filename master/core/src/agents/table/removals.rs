//! The queue of agents that are to be marked unreachable at a limited rate.

use std::collections::BTreeMap;

use mezzo_types::AgentId;

use super::Agents;

/// An agent's position in the queue of agents to be marked unreachable. The numbers are never
/// reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket(u64);

/// Agents to be marked unreachable, in order. Each agent is queued at most once, so the number of
/// agents bounds the length.
#[derive(Debug, Default)]
pub(super) struct Removals {
    queue: BTreeMap<Ticket, AgentId>,
    next_ticket: u64,
}

impl Removals {
    fn push(&mut self, id: AgentId) -> Ticket {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        self.queue.insert(ticket, id);
        ticket
    }

    pub(super) fn remove(&mut self, ticket: Ticket) {
        self.queue.remove(&ticket);
    }

    /// Returns whether the queue contains exactly the `expected` entries.
    pub(super) fn matches(&self, expected: &BTreeMap<Ticket, AgentId>) -> bool {
        self.queue == *expected
    }
}

impl Agents {
    /// Queues the agent to be marked unreachable. Returns false if it is already queued or
    /// unreachable.
    pub(crate) fn schedule_removal(&mut self, id: &AgentId) -> bool {
        let Some(agent) = self.by_id.get_mut(id) else { return false };
        if agent.removal.is_some() || agent.unreachable_since_unix_ns.is_some() {
            return false;
        }
        agent.removal = Some(self.removals.push(id.clone()));
        true
    }

    /// Takes the agent off the queue of agents to be marked unreachable. Returns false if it was
    /// not queued.
    pub(crate) fn cancel_removal(&mut self, id: &AgentId) -> bool {
        let ticket = self.by_id.get_mut(id).and_then(|agent| agent.removal.take());
        ticket.map(|ticket| self.removals.remove(ticket)).is_some()
    }

    pub(crate) fn has_removals(&self) -> bool {
        !self.removals.queue.is_empty()
    }

    /// Takes the first agent out of the queue.
    pub(crate) fn next_removal(&mut self) -> Option<AgentId> {
        let (_, id) = self.removals.queue.pop_first()?;
        if let Some(agent) = self.by_id.get_mut(&id) {
            agent.removal = None;
        }
        Some(id)
    }
}
