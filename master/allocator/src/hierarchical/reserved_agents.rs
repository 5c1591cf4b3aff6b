//! An index of the agents with unused volumes or dynamic reservations.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_types::{ReservationKind, Resource, role_and_ancestors};

use super::agents::{AgentIndex, FreeResources};

/// The agents whose free resources a framework may have to reuse or to clean up, by role.
#[derive(Default)]
pub(super) struct ReservedAgents {
    by_role: BTreeMap<String, BTreeSet<AgentIndex>>,
    by_agent: BTreeMap<AgentIndex, Vec<String>>,
}

impl ReservedAgents {
    /// Replaces the entries of an agent. `free` is `None` if the agent cannot be offered.
    pub(super) fn update(&mut self, agent: AgentIndex, free: Option<&FreeResources>) {
        let mut roles = BTreeSet::new();
        if let Some(free) = free.filter(|free| !free.is_plain) {
            roles.extend(free.resources.iter().filter_map(owning_role));
        }

        // An agent can have thousands of roles, of which an offer changes only a few.
        let mut indexed = self.by_agent.remove(&agent).unwrap_or_default();
        for role in indexed.extract_if(.., |role| !roles.remove(role.as_str())) {
            let Some(agents) = self.by_role.get_mut(&role) else { continue };
            agents.remove(&agent);
            if agents.is_empty() {
                self.by_role.remove(&role);
            }
        }
        for role in roles {
            self.by_role.entry(role.to_owned()).or_default().insert(agent);
            indexed.push(role.to_owned());
        }

        if !indexed.is_empty() {
            self.by_agent.insert(agent, indexed);
        }
    }

    /// Returns the agents of `role` and of its ancestors, whose reservations `role` may use too.
    pub(super) fn usable_by(&self, role: &str) -> impl Iterator<Item = AgentIndex> {
        role_and_ancestors(role).filter_map(|role| self.by_role.get(role)).flatten().copied()
    }
}

/// Ignores a static reservation without a volume, which is mere capacity and may be on every agent.
fn owning_role(resource: &Resource) -> Option<&str> {
    let is_dynamic = resource.reservations.last()?.kind == ReservationKind::Dynamic;
    if is_dynamic || resource.persistence_id().is_some() {
        resource.reservation_role()
    } else {
        None
    }
}
