//! The facts by which the cluster network (`mezzo-master-network`) recognises an agent and its
//! machine.

use std::net::IpAddr;

use mezzo_types::AgentId;

use super::Agent;
use super::conditions::Conditions;
use crate::master::Master;

/// An agent that is neither gone nor removed.
#[derive(Debug, Clone, Copy)]
pub struct AgentIdentity<'a> {
    pub id: &'a AgentId,
    /// The principal that registered the agent.
    pub principal: Option<&'a str>,
    pub hostname: &'a str,
    pub port: u16,
    /// The address in the agent's offers.
    pub address: Option<IpAddr>,
    /// The source address of the agent's last connection.
    pub peer: Option<IpAddr>,
    pub is_connected: bool,
    /// True if the agent has fallen silent, although its connection may still be open.
    pub is_suspect: bool,
    /// True if the agent has timed out, which ends a suspicion.
    pub is_unreachable: bool,
}

impl Master {
    /// Returns the identity of an agent, which may be unreachable.
    pub fn agent_identity(&self, id: &AgentId) -> Option<AgentIdentity<'_>> {
        self.agents.get(id).map(|agent| identity(agent, &self.conditions))
    }

    /// Returns the identities of all agents.
    pub fn agent_identities(&self) -> impl Iterator<Item = AgentIdentity<'_>> {
        self.agents.iter().map(|agent| identity(agent, &self.conditions))
    }
}

fn identity<'a>(agent: &'a Agent, conditions: &Conditions) -> AgentIdentity<'a> {
    AgentIdentity {
        id: &agent.id,
        principal: agent.principal().map(|principal| &**principal),
        hostname: &agent.info.hostname,
        port: agent.info.port().try_into().unwrap_or_default(),
        address: agent.routable_address().map(|address| address.to_canonical()),
        peer: agent.peer.map(|peer| peer.to_canonical()),
        is_connected: agent.link().is_some(),
        is_suspect: conditions.get(&agent.id).suspicion.is_some(),
        is_unreachable: agent.is_unreachable(),
    }
}
