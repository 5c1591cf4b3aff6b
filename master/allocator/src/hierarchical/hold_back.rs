//! Prevents starvation of frameworks that need large offers.
//!
//! Resources that are freed in small pieces are offered in small pieces, so a framework that needs half an agent could
//! wait forever. If a framework is skipped for some time only because offers are too small, an agent is held back for
//! it. The agent is offered to no other framework until it has enough free resources, the framework stops waiting, or a
//! timeout expires. After a timeout, another agent is tried.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_types::Now;

use super::agents::AgentIndex;
use super::roles::NodeId;

/// Limits how many agents are kept out of offers for frameworks that wait for a large offer: one in every
/// `AGENTS_PER_HOLD_BACK` agents. A smaller cluster may still hold back one agent.
const AGENTS_PER_HOLD_BACK: usize = 20;

/// Cooldown before an agent can be held back again, as a multiple of the hold-back time. Without a cooldown, a
/// framework whose minimum is never met would block the only agent of a small cluster.
const COOLDOWN_FACTOR: u32 = 9;

/// Clients (frameworks in roles) that wait for large offers, and the agents held back for them.
#[derive(Default)]
pub(super) struct HoldBack {
    /// Time that a framework waits before an agent is held back for it, and also the maximum time that the agent stays
    /// held back. `None` disables holding back.
    limit: Option<Duration>,
    /// Monotonic time at which each client (a framework in a role) started waiting.
    waiting: BTreeMap<NodeId, u64>,
    /// Agents that are held back, each with the client (a framework in a role) that it is held for and the time at
    /// which it is released.
    held_back: BTreeMap<AgentIndex, (NodeId, u64)>,
    /// Recently held-back agents, with the end of their cooldown.
    cooldowns: BTreeMap<AgentIndex, u64>,
    /// The agent on which tasks were preempted, and the client that gets their resources. Overrides `held_back`.
    preempted: Option<(AgentIndex, NodeId)>,
}

impl HoldBack {
    pub(super) fn new(limit: Option<Duration>) -> Self {
        HoldBack { limit, ..HoldBack::default() }
    }

    /// Records that the client (a framework in a role) was skipped because the agent has too few free resources,
    /// although the agent's total resources would suffice. Returns whether the agent is now held back for the client.
    pub(super) fn record_shortfall(
        &mut self,
        now: Now,
        client: NodeId,
        agent: AgentIndex,
        agent_count: usize,
    ) -> bool {
        let Some(limit) = self.limit else { return false };
        let since = *self.waiting.entry(client).or_insert(now.mono_ns);
        // Hold the agent back if the framework has waited long enough, not too many agents are held back, the agent
        // is not in its cooldown, and no agent is held back for this framework yet. The last test scans `held_back`
        // and is slow, so it comes last.
        let should_hold_back = now.since(since) >= limit
            && self.held_back.len() < (agent_count / AGENTS_PER_HOLD_BACK).max(1)
            && self.cooldowns.get(&agent).is_none_or(|until| now.reached(*until))
            && !self.held_back.values().any(|(other, _)| *other == client);
        if should_hold_back {
            self.cooldowns.retain(|_, until| !now.reached(*until));
            self.held_back.insert(agent, (client, now.plus(limit)));
            self.cooldowns.insert(agent, now.plus(limit + limit * COOLDOWN_FACTOR));
        }
        should_hold_back
    }

    /// Returns the client (a framework in a role) for which the agent is held back.
    pub(super) fn held_for(&self, agent: AgentIndex) -> Option<NodeId> {
        match self.preempted {
            Some((preempted, client)) if preempted == agent => Some(client),
            _ => self.held_back.get(&agent).map(|(client, _)| *client),
        }
    }

    /// Holds the agent back for a client that preempts tasks there, without a deadline or a cooldown.
    pub(super) fn begin_preemption(&mut self, agent: AgentIndex, client: NodeId) {
        self.preempted = Some((agent, client));
    }

    pub(super) fn end_preemption(&mut self, agent: AgentIndex) {
        self.preempted.take_if(|(preempted, _)| *preempted == agent);
    }

    pub(super) fn preempted(&self) -> Option<(AgentIndex, NodeId)> {
        self.preempted
    }

    /// Ends the client's wait for a large offer. Returns the agent that was held back for the client (a framework in a
    /// role), if any.
    pub(super) fn end(&mut self, client: NodeId) -> Option<AgentIndex> {
        self.waiting.remove(&client)?;
        let agent = self.held_back.iter().find(|(_, (other, _))| *other == client)?;
        let agent = *agent.0;
        self.held_back.remove(&agent);
        Some(agent)
    }

    pub(super) fn forget_agent(&mut self, agent: AgentIndex) {
        self.held_back.remove(&agent);
        self.cooldowns.remove(&agent);
        self.end_preemption(agent);
    }

    /// Releases and returns the agents whose hold-back deadline has passed.
    pub(super) fn expire(&mut self, now: Now) -> Vec<AgentIndex> {
        let expired = self.held_back.iter().filter(|(_, (_, until))| *until <= now.mono_ns);
        let expired = Vec::from_iter(expired.map(|(agent, _)| *agent));
        for agent in &expired {
            if let Some((client, _)) = self.held_back.remove(agent) {
                self.waiting.insert(client, now.mono_ns);
            }
        }
        expired
    }

    pub(super) fn next_expiry(&self) -> Option<u64> {
        self.held_back.values().map(|(_, until)| *until).min()
    }
}
