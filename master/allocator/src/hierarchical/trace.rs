//! The allocation trace: `tracing` events for every offer and every skipped client (a framework in
//! a role).
//!
//! The trace is normally disabled, and each call then costs one level check.

use tracing::trace;

use super::agents::Agent;
use super::roles::Client;
use crate::{Allocation, Obstacle};

/// The `tracing` target of the events. Enable it with `--log-level info,mezzo::allocation=trace`.
const TARGET: &str = "mezzo::allocation";

pub(super) fn offered(allocation: &Allocation) {
    let Allocation { framework, role, agent, resources } = allocation;
    trace!(target: TARGET, %agent, %framework, %role, %resources, "the allocator offered resources to a framework");
}

/// Logs that an agent was not offered to a framework, and why.
pub(super) fn skipped(agent: &Agent, client: &Client, why: Obstacle) {
    let Client { framework, role, .. } = client;
    trace!(target: TARGET, agent = %agent.id, %framework, %role, %why, "the allocator did not offer the agent to a framework");
}

pub(super) fn held_back(agent: &Agent) {
    trace!(target: TARGET, agent = %agent.id, "the allocator holds the agent back for a framework that waits for a large offer");
}
