//! The cluster as it would be without the reservations for gangs, which give way to other tasks.

use std::collections::BTreeMap;

use mezzo_types::{AgentId, Resource, Resources};

use crate::Listing;
use crate::quota::Quotas;
use crate::reservation_id::{InstanceEngine, ReservationId};

/// The parts of a listing that change when the gangs free their unused reservations.
pub(crate) struct WithoutGangs {
    /// The free resources of the agents that have such a reservation.
    pub free: BTreeMap<AgentId, Resources>,
    pub quotas: Quotas,
}

impl WithoutGangs {
    /// Visits all agents.
    pub fn of(listing: &Listing, engine: &InstanceEngine) -> WithoutGangs {
        let mut freed = WithoutGangs { free: BTreeMap::new(), quotas: listing.quotas.clone() };
        for agent in &listing.agents {
            for resource in agent.free.iter() {
                let Some(role) = role_of_gang(resource, engine) else { continue };
                freed.quotas.release(role, &Resources::from_iter([resource.clone()]).quantities());
                freed
                    .free
                    .entry(agent.id.clone())
                    .or_insert_with(|| without_gangs(&agent.free, engine));
            }
        }
        freed
    }
}

/// Returns `resources` as they would be if the gangs freed their reservations.
pub(crate) fn without_gangs(resources: &Resources, engine: &InstanceEngine) -> Resources {
    let reserved = resources.filter(|resource| role_of_gang(resource, engine).is_some());
    resources.without(&reserved) + reserved.pop_reservation()
}

/// Returns the role of a resource that this scheduler has reserved for a gang.
pub(crate) fn role_of_gang<'a>(resource: &'a Resource, engine: &InstanceEngine) -> Option<&'a str> {
    let role = resource.reservation_role()?;
    engine.labels(&ReservationId::Gang(role.to_owned())).owns(resource).then_some(role)
}
