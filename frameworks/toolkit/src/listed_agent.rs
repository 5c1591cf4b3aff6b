//! An agent of the master's answer to GET_AGENTS.

use mezzo_proto::v1;
use mezzo_proto::v1::master::response::get_agents;
use mezzo_types::{AgentId, Resource, Resources};

use crate::owner::owner_of;

/// An agent for which a scheduler can imagine offers, to try a placement before it needs one.
#[derive(Debug)]
pub struct ListedAgent {
    pub id: AgentId,
    /// False if the agent is disconnected, deactivated or draining.
    pub is_active: bool,
    /// The resources that the agent would have without tasks and dynamic reservations.
    pub capacity: Resources,
    /// The resources with their current reservations, used or not.
    pub total: Resources,
    /// The resources that no task uses, including those of outstanding offers.
    pub free: Resources,
    volume_drivers: Vec<v1::VolumeDriverGrant>,
    /// The fields that are the same in all offers of the agent.
    template: v1::Offer,
}

impl ListedAgent {
    /// Returns `None` if the entry lacks the agent's id.
    pub fn new(agent: get_agents::Agent) -> Option<ListedAgent> {
        let info = agent.agent_info;
        let agent_id = info.id?;
        let allocated = parse(&agent.allocated_resources).unallocated();
        let total = parse(&agent.total_resources).non_revocable();

        Some(ListedAgent {
            id: AgentId::from(&agent_id),
            is_active: agent.active,
            capacity: parse(&info.resources),
            free: total.without(&allocated),
            total,
            volume_drivers: agent.volume_drivers,
            template: v1::Offer {
                agent_id,
                hostname: info.hostname,
                domain: info.domain,
                attributes: info.attributes,
                allowed_host_paths: info.allowed_host_paths,
                machine_name: info.machine_name,
                architecture: info.architecture,
                container_policy: info.container_policy,
                ..v1::Offer::default()
            },
        })
    }

    /// Returns the capacity, with the dynamic reservations that an operator has made for `role`.
    pub fn capacity_for(&self, role: &str) -> Resources {
        let granted = self.total.eligible_for(role).filter(|resource| {
            resource.reservation_role().is_some() && owner_of(resource).is_none()
        });
        let dynamic = granted.without(&granted.persistent_volumes()).without(&self.capacity);
        self.capacity.without(&dynamic.pop_reservation()) + dynamic
    }

    /// Returns the agent's offer to `role`, without resources. The list of agents has no
    /// maintenance windows.
    pub fn empty_offer(&self, role: &str) -> v1::Offer {
        let granted = self.volume_drivers.iter().filter(|driver| {
            driver.all_roles() || driver.roles.iter().any(|granted| granted == role)
        });
        v1::Offer {
            allocation_info: Some(v1::resource::AllocationInfo { role: Some(role.to_owned()) }),
            volume_drivers: granted.map(|driver| driver.name.clone()).collect(),
            ..self.template.clone()
        }
    }
}

fn parse(resources: &[v1::Resource]) -> Resources {
    resources.iter().flat_map(Resource::from_proto).collect()
}
