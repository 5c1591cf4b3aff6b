//! The facts that the failure detector (`mezzo-master-detector`) needs about an agent.

use std::net::SocketAddr;

use mezzo_proto::storage::v1::agent_record::State;
use mezzo_types::{AgentId, Now};

use crate::input::LinkId;
use crate::master::Master;

/// The ways to reach an agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AgentContact {
    pub link: Option<LinkId>,
    /// The agent's port at the source address of its last connection. The address that the agent
    /// reports is not used, because an agent could then aim the master's probes at any host.
    pub address: Option<SocketAddr>,
    /// True if probes of `address` fail even while the agent runs.
    pub port_blocked: bool,
}

impl Master {
    /// Returns the ways to reach an agent, or `None` if the agent is unreachable or unknown.
    pub fn agent_contact(&self, id: &AgentId) -> Option<AgentContact> {
        let agent = self.agents.get(id).filter(|agent| !agent.is_unreachable())?;
        let address = agent.peer.zip(u16::try_from(agent.info.port()).ok());
        Some(AgentContact {
            link: agent.link(),
            address: address.map(|(ip, port)| SocketAddr::new(ip.to_canonical(), port)),
            port_blocked: agent.port_blocked,
        })
    }

    /// Returns the agent that has registered on a link.
    pub fn agent_on(&self, link: LinkId) -> Option<&AgentId> {
        self.agents.of_link(link)
    }

    pub(crate) fn set_port_blocked(&mut self, now: Now, id: &AgentId, blocked: bool) {
        let Some(agent) = self.agents.get_mut(id) else { return };
        if agent.is_unreachable() || agent.port_blocked == blocked {
            return;
        }
        agent.port_blocked = blocked;
        self.persist_agent(now, id, State::Admitted);
        self.view_agent(id);
    }
}
