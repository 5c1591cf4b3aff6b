//! Instances by agent, and the agents that wait for instances to leave.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_types::{AgentId, OfferId};

use crate::{Instance, InstanceId};

#[derive(Default)]
pub(crate) struct Agents {
    instances: BTreeMap<AgentId, BTreeSet<InstanceId>>,
    drains: BTreeMap<AgentId, Drain>,
}

/// A graceful drain. The master kills no task while the inverse offer is unanswered.
struct Drain {
    inverse_offer: OfferId,
    moving: BTreeSet<InstanceId>,
}

impl Agents {
    pub fn add(&mut self, instance: &Instance) {
        self.instances.entry(instance.agent.id.clone()).or_default().insert(instance.id.clone());
    }

    pub fn remove(&mut self, instance: &Instance) {
        let Some(instances) = self.instances.get_mut(&instance.agent.id) else { return };
        instances.remove(&instance.id);
        if instances.is_empty() {
            self.instances.remove(&instance.agent.id);
        }
    }

    /// Returns the instances whose latest task was launched on `agent`.
    pub fn instances(&self, agent: &AgentId) -> Vec<InstanceId> {
        self.instances.get(agent).into_iter().flatten().cloned().collect()
    }

    /// Returns the number of [`instances`](Self::instances) of all apps.
    pub fn count(&self, agent: &AgentId) -> usize {
        self.instances.get(agent).map_or(0, BTreeSet::len)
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
