//! The agents and quotas on which a trial runs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::v1::master::response::GetAgents;
use mezzo_toolkit::ListedAgent;
use mezzo_types::AgentId;

use crate::{Quotas, VolumeId};

/// The master's agents and quotas at one moment.
#[derive(Debug)]
pub struct Listing {
    /// The registered agents, by descending free memory, so that most searches end soon.
    pub(super) agents: Vec<ListedAgent>,
    positions: BTreeMap<AgentId, usize>,
    /// The agents that are unreachable, or have not returned since a failover of the masters.
    pub(super) absent: BTreeSet<AgentId>,
    pub(super) quotas: Quotas,
}

impl Listing {
    /// Visits all agents, so call this outside the leader's loop.
    pub fn new(listed: GetAgents, quotas: Quotas) -> Listing {
        let mut agents = Vec::from_iter(listed.agents.into_iter().filter_map(ListedAgent::new));
        agents.sort_by_cached_key(|agent| Reverse(agent.free.unreserved().mem_mb()));

        let unreachable = listed.unreachable_agents.iter().map(|away| &away.agent_info);
        let absent = unreachable.chain(&listed.recovered_agents);

        Listing {
            positions: agents.iter().map(|agent| agent.id.clone()).zip(0..).collect(),
            agents,
            absent: absent.filter_map(|info| Some(AgentId::from(info.id.as_ref()?))).collect(),
            quotas,
        }
    }

    pub(crate) fn agents(&self) -> &[ListedAgent] {
        &self.agents
    }

    pub(crate) fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    /// Returns whether an agent is not registered, but is expected to return.
    pub(crate) fn is_absent(&self, id: &AgentId) -> bool {
        self.absent.contains(id)
    }

    /// Returns whether an agent is neither registered nor expected to return.
    pub(crate) fn has_left(&self, id: &AgentId) -> bool {
        self.position(id).is_none() && !self.is_absent(id)
    }

    /// Returns whether an agent is registered, and has a volume.
    pub(crate) fn has_volume(&self, agent: &AgentId, volume: &VolumeId) -> bool {
        self.agent(agent).is_some_and(|agent| holds(agent, volume))
    }

    /// Returns the registered agent that has a volume.
    pub(crate) fn holder(&self, volume: &VolumeId) -> Option<&AgentId> {
        self.agents.iter().find(|agent| holds(agent, volume)).map(|agent| &agent.id)
    }

    pub(super) fn position(&self, id: &AgentId) -> Option<usize> {
        self.positions.get(id).copied()
    }

    pub(super) fn agent(&self, id: &AgentId) -> Option<&ListedAgent> {
        self.agents.get(self.position(id)?)
    }
}

fn holds(agent: &ListedAgent, volume: &VolumeId) -> bool {
    agent.total.iter().any(|resource| resource.persistence_id() == Some(volume.as_str()))
}
