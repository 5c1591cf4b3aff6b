//! Reservations and volumes that must be destroyed when they are offered.
//!
//! Marathon destroys every volume whose instance it does not know. This scheduler needs a stored
//! request, so restoring the masters from an older backup deletes no data.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use mezzo_proto::v1::{self, scheduler};
use mezzo_toolkit::OfferPool;
use mezzo_types::{AgentId, Now};
use serde::{Deserialize, Serialize};

use crate::InstanceId;
use crate::kept_volumes::KeptReservation;
use crate::roles::{Roles, Waiter};
use crate::store::{Snapshot, Store, Table};

/// Maximum number of requests. Requests for agents that never return would otherwise accumulate.
const DELETIONS_MAX: usize = 100_000;
/// A reservation counts as destroyed when its agent's offers have lacked it for this time. A single
/// offer proves nothing, because a task or another offer may still hold the reservation.
const ABSENCE: Duration = Duration::from_secs(600);
/// Maximum number of agents whose offers are demanded at once. Apps need the role's other demands.
const DEMANDED_AGENTS_MAX: usize = 8;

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
    /// The agents of the current turn. They take turns, because some may never be offered.
    demanded_agents: Vec<AgentId>,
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

    /// Demands offers of the next agents with overdue requests. A master that limits the offers has
    /// no other reason to offer an agent whose reservation is gone.
    pub fn demand_offers(&mut self, now: Now, roles: &mut Roles) {
        for id in self.demanded_agents.iter().filter_map(|agent| self.by_agent.get(agent)).flatten()
        {
            roles.demands.remove(&Waiter::VolumeDeletion(id.clone()));
        }

        let last = self.demanded_agents.pop().map_or(Bound::Unbounded, Bound::Excluded);
        let turns =
            self.by_agent.range::<AgentId, _>((last, Bound::Unbounded)).chain(&self.by_agent);
        self.demanded_agents.clear();

        for (agent, ids) in turns.take(self.by_agent.len().min(DEMANDED_AGENTS_MAX)) {
            self.demanded_agents.push(agent.clone());
            for deletion in ids.iter().filter_map(|id| self.by_instance.get(id)) {
                if deletion.absent_since_ns.is_none_or(|since| now.since(since) >= ABSENCE) {
                    let waiter = Waiter::VolumeDeletion(deletion.instance.clone());
                    roles.demands.set(now, &waiter, &deletion.role, vec![any_offer(agent)], false);
                }
            }
        }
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
            roles.demands.remove(&Waiter::VolumeDeletion(owner.clone()));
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
        roles.demands.remove(&Waiter::VolumeDeletion(id.clone()));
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

/// Returns a demand for an offer of `agent`. The master refuses a demand without resources.
fn any_offer(agent: &AgentId) -> scheduler::Demand {
    scheduler::Demand {
        quantities: BTreeMap::from([("mem".to_owned(), v1::value::Scalar { value: 1.0 })]),
        agent_id: Some(agent.to_proto()),
        ..scheduler::Demand::default()
    }
}
