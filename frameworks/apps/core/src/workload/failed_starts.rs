//! The agents on which an app's tasks fail to start.
//!
//! A broken agent always has the fewest instances, so spreading alone would send every retry there.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_types::{AgentId, Now};

/// Number of failed starts from which an agent is avoided. A single failure says little about the
/// agent.
const AVOIDED_FROM: u32 = 2;
/// Time after an agent's last failed start from which the agent gets its share of instances again.
const MEMORY: Duration = Duration::from_secs(600);
/// Maximum number of agents. An app that fails on more agents is broken itself.
pub(super) const AGENTS_MAX: usize = 100;

#[derive(Default)]
pub(super) struct FailedStarts {
    /// Number of failed starts, and the monotonic time of the last.
    by_agent: BTreeMap<AgentId, (u32, u64)>,
}

impl FailedStarts {
    pub fn record(&mut self, agent: &AgentId, now: Now) {
        self.by_agent.retain(|_, (_, last_ns)| now.since(*last_ns) < MEMORY);
        if self.by_agent.len() < AGENTS_MAX || self.by_agent.contains_key(agent) {
            let count = self.by_agent.get(agent).map_or(0, |(count, _)| *count);
            self.by_agent.insert(agent.clone(), (count.saturating_add(1), now.mono_ns));
        }
    }

    /// Returns the agents that have a penalty.
    pub fn avoided(&self, now: Now) -> Vec<&AgentId> {
        self.by_agent.keys().filter(|agent| self.penalty(agent, now) > 0).collect()
    }

    /// Returns 0 for an agent without suspicion. Launches prefer the agents with the lowest value.
    pub fn penalty(&self, agent: &AgentId, now: Now) -> u32 {
        match self.by_agent.get(agent) {
            Some((count, last_ns)) if now.since(*last_ns) < MEMORY => count / AVOIDED_FROM,
            _ => 0,
        }
    }
}
