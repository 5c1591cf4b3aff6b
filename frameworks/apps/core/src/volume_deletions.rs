//! Reservations and volumes that must be destroyed when they are offered.
//!
//! Marathon destroys every volume whose instance it does not know. This scheduler needs a stored
//! request, so restoring the masters from an older backup deletes no data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_toolkit::OfferPool;
use mezzo_types::{AgentId, Now};
use serde::{Deserialize, Serialize};

use crate::InstanceId;
use crate::kept_volumes::KeptReservation;
use crate::roles::Roles;
use crate::store::{Snapshot, Store, Table};

/// Maximum number of requests. Requests for agents that never return would otherwise accumulate.
const DELETIONS_MAX: usize = 100_000;
/// A reservation counts as destroyed when its agent's offers have lacked it for this time. A single
/// offer proves nothing, because a task or another offer may still hold the reservation.
const ABSENCE: Duration = Duration::from_secs(600);

#[derive(Serialize, Deserialize)]
struct Deletion {
    instance: InstanceId,
    role: String,
    agent: String,
    #[serde(skip)]
    absent_since_ns: Option<u64>,
}

#[derive(Default)]
pub(crate) struct VolumeDeletions {
    by_instance: BTreeMap<InstanceId, Deletion>,
    by_agent: BTreeMap<AgentId, BTreeSet<InstanceId>>,
}

impl VolumeDeletions {
    pub fn restore(&mut self, snapshot: &mut Snapshot, roles: &mut Roles) {
        for deletion in snapshot.read(Table::VolumeDeletions) {
            self.insert(deletion, roles);
        }
    }

    pub fn request(&mut self, kept: KeptReservation, store: &mut Store, roles: &mut Roles) {
        if self.by_instance.len() >= DELETIONS_MAX
            && let Some(evicted) = self.by_instance.keys().next().cloned()
        {
            self.remove(&evicted, store, roles);
        }

        let deletion = Deletion {
            instance: kept.instance,
            role: kept.role,
            agent: kept.agent.id.to_string(),
            absent_since_ns: None,
        };
        store.put(Table::VolumeDeletions, &deletion.instance, &deletion);
        self.insert(deletion, roles);
    }

    pub fn contains(&self, instance: &InstanceId) -> bool {
        self.by_instance.contains_key(instance)
    }

    /// Forgets the completed requests. `owners` are the instances that have reservations in the
    /// offer.
    pub fn observe(
        &mut self,
        now: Now,
        offer: &OfferPool,
        owners: &[InstanceId],
        store: &mut Store,
        roles: &mut Roles,
    ) {
        let agent = &offer.agent().id;
        for owner in owners {
            let Some(deletion) = self.by_instance.get_mut(owner) else { continue };
            deletion.absent_since_ns = None;
            // An agent that leaves the cluster and joins again keeps its reservations, but gets a
            // new id.
            if deletion.agent != agent.as_str() {
                let old = std::mem::replace(&mut deletion.agent, agent.to_string());
                store.put(Table::VolumeDeletions, owner, deletion);
                self.unindex(&old, owner);
                self.by_agent.entry(agent.clone()).or_default().insert(owner.clone());
            }
        }

        for id in self.by_agent.get(agent).cloned().unwrap_or_default() {
            if let Some(deletion) = self.by_instance.get_mut(&id)
                && deletion.role == offer.role()
                && now.since(*deletion.absent_since_ns.get_or_insert(now.mono_ns)) >= ABSENCE
            {
                self.remove(&id, store, roles);
            }
        }
    }

    fn insert(&mut self, deletion: Deletion, roles: &mut Roles) {
        roles.add_waiter(&deletion.role);
        let agent = AgentId::from(deletion.agent.as_str());
        self.by_agent.entry(agent).or_default().insert(deletion.instance.clone());
        self.by_instance.insert(deletion.instance.clone(), deletion);
    }

    fn remove(&mut self, id: &InstanceId, store: &mut Store, roles: &mut Roles) {
        let Some(deletion) = self.by_instance.remove(id) else { return };
        store.delete(Table::VolumeDeletions, id);
        roles.remove_waiter(&deletion.role);
        self.unindex(&deletion.agent, id);
    }

    fn unindex(&mut self, agent: &str, id: &InstanceId) {
        if let Some(ids) = self.by_agent.get_mut(agent)
            && ids.remove(id)
            && ids.is_empty()
        {
            self.by_agent.remove(agent);
        }
    }
}
