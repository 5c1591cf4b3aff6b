//! The agents that the master reports as suspect, shutting down, deactivated, or having problems.

use std::collections::BTreeMap;

use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::event;
use mezzo_types::{AgentId, AgentProblems, NetworkMode};

use crate::Mismatch;

/// The condition of an agent. The default is the normal condition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// `Some` if the agent's tasks should get requests only as the last resort: the start of the
    /// agent's silence, in nanoseconds since the Unix epoch on the master's clock.
    pub unconfirmed_since_unix_ns: Option<i64>,
    /// `Some` if the agent has stopped answering. Its tasks may still be running.
    pub suspicion: Option<Suspicion>,
    /// True if the machine is about to power off or reboot, and waits for its tasks to stop.
    pub shutting_down: bool,
    /// True if an operator has deactivated or drained the agent, which is then not offered.
    pub deactivated: bool,
    /// Faults of the machine. The master keeps offering the agent, so use
    /// [`AgentConditions::check`] before a launch.
    pub problems: AgentProblems,
}

impl Condition {
    /// Returns the problem for which the agent refuses a launch; see [`AgentProblems::refusal`].
    pub fn refusal(&self, has_volumes: bool) -> Option<Mismatch> {
        let (kind, message) = self.problems.refusal(has_volumes)?;
        Some(Mismatch::Problem { kind, message: message.to_owned() })
    }
}

/// The master's suspicion that an agent has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspicion {
    /// Time of the agent's last answer, in nanoseconds since the Unix epoch on the master's clock.
    pub silent_since_unix_ns: i64,
    /// True if the master lets frameworks start spares for the agent's tasks.
    pub spares_allowed: bool,
}

/// The agents that are not in the normal condition, for a framework that receives
/// `AGENT_CONDITIONS` events.
#[derive(Debug, Default)]
pub struct AgentConditions {
    abnormal: BTreeMap<AgentId, Condition>,
}

impl AgentConditions {
    /// Returns the condition of an agent.
    pub fn get(&self, agent: &AgentId) -> Condition {
        self.abnormal.get(agent).cloned().unwrap_or_default()
    }

    /// Returns the problem that keeps a new instance with this network away from `agent`.
    pub fn check(&self, agent: &AgentId, network: &NetworkMode) -> Option<Mismatch> {
        let mut problems = self.abnormal.get(agent)?.problems.iter();
        let (kind, message) = problems.find(|(kind, _)| kind.excludes(network))?;
        Some(Mismatch::Problem { kind: kind.clone(), message: message.to_owned() })
    }

    /// Returns the agents that fail [`check`](Self::check), for a [`Statement`](crate::Statement).
    pub fn excluded_agents(&self, network: &NetworkMode) -> impl Iterator<Item = &AgentId> {
        self.abnormal.iter().filter_map(move |(agent, condition)| {
            condition.problems.iter().any(|(kind, _)| kind.excludes(network)).then_some(agent)
        })
    }

    /// Returns whether problems differ from `former`, a result of [`apply`](Self::apply). Declined
    /// offers may then fit.
    pub fn have_problems_changed(&self, former: &BTreeMap<AgentId, Condition>) -> bool {
        former.iter().any(|(agent, former)| former.problems != self.get(agent).problems)
    }

    /// Applies an event. Returns the agents whose condition has changed, each with its former
    /// condition.
    pub fn apply(&mut self, event: &event::AgentConditions) -> BTreeMap<AgentId, Condition> {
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
        former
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
        let problems = AgentProblems::from_proto(&reported.problems);
        Condition {
            unconfirmed_since_unix_ns: reported.unconfirmed_since.map(|time| time.nanoseconds),
            suspicion,
            shutting_down: reported.shutting_down(),
            deactivated: reported.deactivated(),
            problems,
        }
    }
}
