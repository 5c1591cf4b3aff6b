//! Notices the end of an outage.
//!
//! Agents that were cut off together need different times to connect again. The first agent to
//! return must not get the instances of all other agents, so its return starts a wait in which no
//! unreachable instance is replaced.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_types::{AgentId, Now};

/// Duration of the wait. It covers several of an agent's attempts to connect.
const WAIT: Duration = Duration::from_secs(20);
/// Minimum time between two waits, so that agents that come and go cannot prevent all replacements.
const WAIT_GAP: Duration = Duration::from_secs(5);
/// Maximum number of missing agents, because agents that have left for good stay missing. It covers
/// the largest tested cluster.
const MISSING_MAX: usize = 50_000;

#[derive(Default)]
pub(crate) struct MissingAgents {
    /// The agents whose next sign of life is a return, until a monotonic time.
    missing: BTreeMap<AgentId, u64>,
    /// True until the first sign of life in a subscription. The scheduler may have missed the loss
    /// of that agent.
    is_uninformed: bool,
    wait_start_ns: Option<u64>,
}

impl MissingAgents {
    pub fn resubscribe(&mut self) {
        self.is_uninformed = true;
    }

    /// Notes that an agent is unreachable or was removed.
    pub fn agent_lost(&mut self, agent: &AgentId) {
        self.insert(agent, u64::MAX);
    }

    /// Notes that an agent is no longer suspect. It has either returned or become unreachable.
    pub fn suspicion_ended(&mut self, now: Now, agent: &AgentId) {
        self.insert(agent, now.plus(WAIT));
    }

    fn insert(&mut self, agent: &AgentId, until_ns: u64) {
        if self.missing.len() == MISSING_MAX {
            self.missing.pop_first();
        }
        let known_ns = self.missing.entry(agent.clone()).or_default();
        *known_ns = until_ns.max(*known_ns);
    }

    /// Notes a sign of life. If that starts a wait, returns the agents whose instances must wait.
    pub fn agent_seen(&mut self, now: Now, agent: &AgentId) -> Vec<AgentId> {
        let may_have_returned = std::mem::take(&mut self.is_uninformed) && !self.missing.is_empty();
        let has_returned = self.missing.remove(agent).is_some_and(|until| !now.reached(until));
        let is_too_soon =
            self.wait_start_ns.is_some_and(|start| now.since(start) < WAIT + WAIT_GAP);
        if is_too_soon || !(has_returned || may_have_returned) {
            return Vec::new();
        }
        self.wait_start_ns = Some(now.mono_ns);
        self.missing.retain(|_, until_ns| !now.reached(*until_ns));
        self.missing.keys().chain([agent]).cloned().collect()
    }

    /// Returns the rest of the current wait.
    pub fn remaining_wait(&self, now: Now) -> Duration {
        self.wait_start_ns
            .map_or(Duration::ZERO, |start_ns| WAIT.saturating_sub(now.since(start_ns)))
    }
}
