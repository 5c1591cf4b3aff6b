//! The agents that may have reservations for gangs.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_types::AgentId;

use crate::Listing;
use crate::reservation_id::InstanceEngine;
use crate::store::{Snapshot, Store, Table};
use crate::trial::without_gangs::role_of_gang;

/// The agents by role. A role gets offers while it has a site, so that a reservation is freed
/// whenever it returns: after the gang's tasks, or with an agent that was unreachable.
#[derive(Default)]
pub(super) struct Sites {
    by_role: BTreeMap<String, BTreeSet<AgentId>>,
}

impl Sites {
    pub fn restore(snapshot: &mut Snapshot, engine: &mut InstanceEngine) -> Sites {
        let mut sites = Sites::default();
        for (role, agents) in snapshot.read::<(String, Vec<String>)>(Table::GangSites) {
            engine.demands.add_waiter(&role);
            sites.by_role.insert(role, agents.into_iter().map(AgentId::from).collect());
        }
        sites
    }

    pub fn is_empty(&self) -> bool {
        self.by_role.is_empty()
    }

    pub fn contains(&self, agent: &AgentId) -> bool {
        self.by_role.values().any(|agents| agents.contains(agent))
    }

    /// Adds sites. The round stores them before it sends a RESERVE.
    pub fn add(
        &mut self,
        role: &str,
        added: impl Iterator<Item = AgentId>,
        store: &mut Store,
        engine: &mut InstanceEngine,
    ) {
        let mut agents = self.by_role.get(role).cloned().unwrap_or_default();
        agents.extend(added);
        self.set(role, agents, store, engine);
    }

    /// Takes the sites from a listing that is newer than the last RESERVE. Keeps the absent agents,
    /// and those that are still `wanted`.
    pub fn replace(
        &mut self,
        listing: &Listing,
        wanted: impl Fn(&str, &AgentId) -> bool,
        store: &mut Store,
        engine: &mut InstanceEngine,
    ) {
        let mut found = self.by_role.clone();
        for (role, agents) in &mut found {
            agents.retain(|agent| listing.is_absent(agent) || wanted(role, agent));
        }

        for agent in listing.agents() {
            for role in agent.total.iter().filter_map(|resource| role_of_gang(resource, engine)) {
                found.entry(role.to_owned()).or_default().insert(agent.id.clone());
            }
        }
        for (role, agents) in found {
            self.set(&role, agents, store, engine);
        }
    }

    fn set(
        &mut self,
        role: &str,
        agents: BTreeSet<AgentId>,
        store: &mut Store,
        engine: &mut InstanceEngine,
    ) {
        if agents.is_empty() {
            if self.by_role.remove(role).is_some() {
                engine.demands.remove_waiter(role);
                store.delete(Table::GangSites, key_of(role));
            }
        } else if self.by_role.get(role) != Some(&agents) {
            let ids = Vec::from_iter(agents.iter().map(AgentId::as_str));
            store.put(Table::GangSites, key_of(role), &(role, ids));
            if self.by_role.insert(role.to_owned(), agents).is_none() {
                engine.demands.add_waiter(role);
            }
        }
    }
}

/// The store numbers the parts of a record after `#`, which a role may contain.
fn key_of(role: &str) -> String {
    role.replace('%', "%25").replace('#', "%23")
}
