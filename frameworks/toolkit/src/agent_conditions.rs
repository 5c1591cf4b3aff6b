//! The agents that the master reports as suspect or as shutting down.

use std::collections::BTreeMap;

use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::event;
use mezzo_types::AgentId;

/// The condition of an agent. The default is the normal condition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// `Some` if the agent has stopped answering. Its tasks may still be running.
    pub suspicion: Option<Suspicion>,
    /// True if the machine is about to power off or reboot, and waits for its tasks to stop.
    pub shutting_down: bool,
}

/// The master's suspicion that an agent has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspicion {
    /// Time of the agent's last answer, in nanoseconds since the Unix epoch on the master's clock.
    pub silent_since_unix_ns: i64,
    /// True if the master lets frameworks start spares for the agent's tasks.
    pub spares_allowed: bool,
}

/// The agents that are not in the normal condition, for a framework with the capability `AGENT_CONDITIONS`.
#[derive(Debug, Default)]
pub struct AgentConditions {
    abnormal: BTreeMap<AgentId, Condition>,
}

impl AgentConditions {
    /// Returns the condition of an agent.
    pub fn get(&self, agent: &AgentId) -> Condition {
        self.abnormal.get(agent).copied().unwrap_or_default()
    }

    /// Applies an event, and returns the agents whose condition has changed.
    pub fn apply(&mut self, event: &event::AgentConditions) -> Vec<AgentId> {
        let mut former = BTreeMap::new();
        if event.reset() {
            former = std::mem::take(&mut self.abnormal);
        }
        for reported in &event.conditions {
            let agent = AgentId::from(&reported.agent_id);
            let old = self.abnormal.remove(&agent).unwrap_or_default();
            former.entry(agent.clone()).or_insert(old);
            let condition = Condition::from(reported);
            if condition != Condition::default() {
                self.abnormal.insert(agent, condition);
            }
        }
        former.retain(|agent, old| self.get(agent) != *old);
        former.into_keys().collect()
    }
}

impl From<&v1::AgentCondition> for Condition {
    fn from(reported: &v1::AgentCondition) -> Condition {
        let suspicion = reported.suspicion.as_ref().map(|suspicion| Suspicion {
            silent_since_unix_ns: suspicion
                .silent_since
                .as_ref()
                .map_or(0, |time| time.nanoseconds),
            spares_allowed: suspicion.spares_allowed(),
        });
        Condition { suspicion, shutting_down: reported.shutting_down() }
    }
}
