//! Instances by agent, and the agents that wait for instances to leave.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::PathId;
use mezzo_types::{AgentId, OfferId};

use crate::{Instance, InstanceId, index};

#[derive(Default)]
pub(crate) struct Agents {
    instances: BTreeMap<AgentId, BTreeSet<InstanceId>>,
    /// The instances by the agents of their [kept places](Instance::kept_place).
    places: BTreeMap<AgentId, BTreeSet<InstanceId>>,
    /// The agents on which resources are kept for a waiting gang, with that gang.
    gang_places: Vec<(AgentId, PathId)>,
    /// True if the places have changed since the last computation of demands.
    pub have_places_changed: bool,
    drains: BTreeMap<AgentId, Drain>,
    /// The agents whose last offer has announced a maintenance that is near or has begun. The
    /// master's list of agents lacks this fact.
    in_maintenance: BTreeSet<AgentId>,
}

/// A graceful drain. The master kills no task while the inverse offer is unanswered.
struct Drain {
    inverse_offer: OfferId,
    moving: BTreeSet<InstanceId>,
}

impl Agents {
    pub fn add(&mut self, instance: &Instance) {
        self.instances.entry(instance.agent.id.clone()).or_default().insert(instance.id.clone());
        if let Some(agent) = instance.kept_place() {
            self.have_places_changed = true;
            self.places.entry(agent.id.clone()).or_default().insert(instance.id.clone());
        }
    }

    pub fn remove(&mut self, instance: &Instance) {
        index::remove(&mut self.instances, &instance.agent.id, &instance.id);
        if let Some(agent) = instance.kept_place() {
            self.have_places_changed = true;
            index::remove(&mut self.places, &agent.id, &instance.id);
        }
    }

    /// Returns the instances for whose replacements room is kept on `agent`.
    pub fn places(&self, agent: &AgentId) -> impl Iterator<Item = &InstanceId> + use<'_> {
        self.places.get(agent).into_iter().flatten()
    }

    /// Returns the agents on which room is kept for other apps than `app`.
    pub fn with_foreign_places(&self, app: &PathId) -> impl Iterator<Item = &AgentId> {
        let foreign = self.places.iter().filter(|(_, ids)| ids.iter().any(|id| id.app != *app));
        foreign.map(|(agent, _)| agent)
    }

    pub fn set_gang_places(&mut self, places: impl IntoIterator<Item = (AgentId, PathId)>) {
        self.gang_places = places.into_iter().collect();
        self.have_places_changed = true;
    }

    /// Returns the agents on which resources are kept for another gang than `job`.
    pub fn with_foreign_gang(&self, job: &PathId) -> impl Iterator<Item = &AgentId> {
        self.gang_places.iter().filter(move |(_, gang)| gang != job).map(|(agent, _)| agent)
    }

    /// Returns the instances whose latest task was launched on `agent`.
    pub fn instances(&self, agent: &AgentId) -> Vec<InstanceId> {
        self.instances.get(agent).into_iter().flatten().cloned().collect()
    }

    /// Returns the number of [`instances`](Self::instances) of all apps.
    pub fn count(&self, agent: &AgentId) -> usize {
        self.instances.get(agent).map_or(0, BTreeSet::len)
    }

    pub fn awaits_maintenance(&self, agent: &AgentId) -> bool {
        self.in_maintenance.contains(agent)
    }

    pub fn set_maintenance(&mut self, agent: &AgentId, is_near: bool) {
        if is_near {
            self.in_maintenance.insert(agent.clone());
        } else {
            self.in_maintenance.remove(agent);
        }
    }

    pub fn is_draining(&self, agent: &AgentId) -> bool {
        self.drains.contains_key(agent)
    }

    pub fn start_drain(
        &mut self,
        agent: AgentId,
        inverse_offer: OfferId,
        moving: BTreeSet<InstanceId>,
    ) {
        self.drains.insert(agent, Drain { inverse_offer, moving });
    }

    /// Records the end of an instance's task. Returns the inverse offer of the drain that this
    /// completes.
    pub fn task_ended(&mut self, instance: &Instance) -> Option<OfferId> {
        let drain = self.drains.get_mut(&instance.agent.id)?;
        drain.moving.remove(&instance.id);
        if !drain.moving.is_empty() {
            return None;
        }
        self.drains.remove(&instance.agent.id).map(|drain| drain.inverse_offer)
    }

    /// Ends the drains whose inverse offers match, and returns their agents.
    pub fn cancel_drains(&mut self, matches: impl Fn(&OfferId) -> bool) -> Vec<AgentId> {
        let cancelled = self.drains.extract_if(.., |_, drain| matches(&drain.inverse_offer));
        cancelled.map(|(agent, _)| agent).collect()
    }
}
