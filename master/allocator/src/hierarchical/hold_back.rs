//! The agents that are held for demands, above all against starvation.
//!
//! Resources that are freed in small pieces are offered in small pieces, so a task that needs half
//! an agent could wait forever. If a demand is passed over for some time only because offers are
//! too small, an agent is held back for it. The hold lasts until the agent has enough free
//! resources, the demand ends, or a timeout expires. After a timeout, another agent is tried.
//!
//! With the default `--hold-back`, the wait and the hold each last 30 s, and the next agent is
//! tried 30 s later. The cooldown of an agent keeps the small tasks from starving in turn.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_types::Now;

use super::agents::AgentIndex;
use super::demands::DemandId;
use super::roles::NodeId;

/// Limits how many agents are kept out of offers for frameworks that wait for a large offer: one in
/// every `AGENTS_PER_HOLD_BACK` agents. A smaller cluster may still hold back one agent.
const AGENTS_PER_HOLD_BACK: usize = 20;

/// Cooldown before an agent can be held back again, as a multiple of the hold-back time. Without a
/// cooldown, a framework whose minimum is never met would block the only agent of a small cluster.
const COOLDOWN_FACTOR: u32 = 9;

/// Demands that wait for large offers, and the agents held for them.
#[derive(Default)]
pub(super) struct HoldBack {
    /// Time that a demand waits before an agent is held back for it, and also the maximum time that
    /// the agent stays held back. `None` disables holding back.
    limit: Option<Duration>,
    /// Monotonic time at which each demand was first passed over.
    waiting: BTreeMap<DemandId, u64>,
    /// Agents that are held back, each with its demand and the time at which it is released.
    held_back: BTreeMap<AgentIndex, (DemandId, u64)>,
    /// Recently held-back agents, with the end of their cooldown.
    cooldowns: BTreeMap<AgentIndex, u64>,
    /// The agent on which tasks were preempted, and the demand that gets their resources. Overrides
    /// `held_back`.
    preempted: Option<(AgentIndex, DemandId)>,
    /// The agent whose offers have just been rescinded or declined, and the demand that is served
    /// first there.
    handover: Option<(AgentIndex, DemandId)>,
}

impl HoldBack {
    pub(super) fn new(limit: Option<Duration>) -> Self {
        HoldBack { limit, ..HoldBack::default() }
    }

    /// Records that the demand was passed over because the agent has too few free resources,
    /// although the agent's total resources would suffice. Returns whether the agent is now held
    /// back for the demand.
    pub(super) fn record_shortfall(
        &mut self,
        now: Now,
        demand: DemandId,
        agent: AgentIndex,
        agent_count: usize,
    ) -> bool {
        let Some(limit) = self.limit else { return false };
        let since = *self.waiting.entry(demand).or_insert(now.mono_ns);

        // Hold the agent back if the demand has waited long enough, not too many agents are held
        // back, the agent is not in its cooldown, and no agent is held back for this framework yet.
        // The last test scans `held_back` and is slow, so it comes last.
        let should_hold_back = now.since(since) >= limit
            && self.held_back.len() < (agent_count / AGENTS_PER_HOLD_BACK).max(1)
            && self.cooldowns.get(&agent).is_none_or(|until| now.reached(*until))
            && !self.held_back.values().any(|(other, _)| other.client == demand.client);
        if should_hold_back {
            self.cooldowns.retain(|_, until| !now.reached(*until));
            self.held_back.insert(agent, (demand, now.plus(limit)));
            self.cooldowns.insert(agent, now.plus(limit + limit * COOLDOWN_FACTOR));
        }
        should_hold_back
    }

    pub(super) fn is_starving(&self, demand: DemandId) -> bool {
        self.waiting.contains_key(&demand)
    }

    /// Returns the demand for which the agent is held.
    pub(super) fn held_for(&self, agent: AgentIndex) -> Option<DemandId> {
        match self.preempted {
            Some((preempted, demand)) if preempted == agent => Some(demand),
            _ => self.held_back.get(&agent).map(|(demand, _)| *demand),
        }
    }

    /// Returns the agents that are held for the demands of a client (a framework in a role).
    pub(super) fn holds_of(&self, client: NodeId) -> Vec<(AgentIndex, DemandId)> {
        let held_back = self.held_back.iter().map(|(agent, (demand, _))| (*agent, *demand));
        held_back.chain(self.preempted).filter(|(_, demand)| demand.client == client).collect()
    }

    /// Holds the agent for a demand that preempts tasks there, without a deadline or a cooldown.
    pub(super) fn begin_preemption(&mut self, agent: AgentIndex, demand: DemandId) {
        self.preempted = Some((agent, demand));
    }

    pub(super) fn preempted(&self) -> Option<(AgentIndex, DemandId)> {
        self.preempted
    }

    pub(super) fn begin_handover(&mut self, agent: AgentIndex, demand: DemandId) {
        self.handover = Some((agent, demand));
    }

    pub(super) fn take_handover(&mut self, agent: AgentIndex) -> Option<DemandId> {
        self.handover.take_if(|(other, _)| *other == agent).map(|(_, demand)| demand)
    }

    /// Releases the agent if it is held for the demand.
    pub(super) fn end_hold(&mut self, agent: AgentIndex, demand: DemandId) {
        self.preempted.take_if(|hold| *hold == (agent, demand));
        if self.held_back.get(&agent).is_some_and(|(other, _)| *other == demand) {
            self.held_back.remove(&agent);
        }
    }

    /// Ends the demand's wait for a large offer. Returns the agent that was held back for the
    /// demand, if any.
    pub(super) fn end_starvation(&mut self, demand: DemandId) -> Option<AgentIndex> {
        self.waiting.remove(&demand)?;
        let agent = self.held_back.iter().find(|(_, (other, _))| *other == demand)?;
        let agent = *agent.0;
        self.held_back.remove(&agent);
        Some(agent)
    }

    /// Releases and returns all agents that are held for the demand.
    pub(super) fn forget_demand(&mut self, demand: DemandId) -> Vec<AgentIndex> {
        let preempted = self.preempted.take_if(|(_, other)| *other == demand);
        self.end_starvation(demand).into_iter().chain(preempted.map(|(agent, _)| agent)).collect()
    }

    pub(super) fn forget_agent(&mut self, agent: AgentIndex) {
        self.held_back.remove(&agent);
        self.cooldowns.remove(&agent);
        self.preempted.take_if(|(preempted, _)| *preempted == agent);
        self.take_handover(agent);
    }

    /// Releases and returns the agents whose hold-back deadline has passed.
    pub(super) fn expire(&mut self, now: Now) -> Vec<AgentIndex> {
        let expired = self.held_back.iter().filter(|(_, (_, until))| *until <= now.mono_ns);
        let expired = Vec::from_iter(expired.map(|(agent, _)| *agent));
        for agent in &expired {
            if let Some((demand, _)) = self.held_back.remove(agent) {
                self.waiting.insert(demand, now.mono_ns);
            }
        }
        expired
    }

    pub(super) fn next_expiry(&self) -> Option<u64> {
        self.held_back.values().map(|(_, until)| *until).min()
    }
}
