//! A set of agents, ordered by time.

use std::collections::BTreeSet;

use mezzo_types::{AgentId, IdMap, Now};

/// Monotonic deadlines, at most one for each agent.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    by_agent: IdMap<AgentId, u64>,
    by_time: BTreeSet<(u64, AgentId)>,
}

impl Schedule {
    pub(crate) fn set(&mut self, agent: &AgentId, time_ns: u64) {
        self.remove(agent);
        self.by_agent.insert(agent.clone(), time_ns);
        self.by_time.insert((time_ns, agent.clone()));
    }

    pub(crate) fn remove(&mut self, agent: &AgentId) {
        if let Some(time_ns) = self.by_agent.swap_remove(agent) {
            self.by_time.remove(&(time_ns, agent.clone()));
        }
    }

    pub(crate) fn contains(&self, agent: &AgentId) -> bool {
        self.by_agent.contains_key(agent)
    }

    pub(crate) fn earliest_ns(&self) -> Option<u64> {
        self.by_time.first().map(|(time_ns, _)| *time_ns)
    }

    /// Takes the earliest entry, if its time has come.
    pub(crate) fn pop_due(&mut self, now: Now) -> Option<(u64, AgentId)> {
        if now.reached(self.earliest_ns()?) { self.pop_earliest() } else { None }
    }

    pub(crate) fn pop_earliest(&mut self) -> Option<(u64, AgentId)> {
        let (time_ns, agent) = self.by_time.pop_first()?;
        self.by_agent.swap_remove(&agent);
        Some((time_ns, agent))
    }
}
