//! The intervals and timeouts of failure detection.

use std::time::Duration;

/// Time between two heartbeats in a cluster of up to 2,500 agents.
const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// Maximum rate of all heartbeats together, which bounds their share of the leader's CPU time.
const HEARTBEATS_PER_SECOND: u64 = 5000;
/// Time that the answer to a heartbeat may take. It can be short, because a late answer only causes
/// a probe.
pub const HEARTBEAT_GRACE: Duration = Duration::from_millis(500);
/// Delay of the master's own timer from which the master blames itself for a silence.
pub const LATENESS_MAX: Duration = Duration::from_millis(250);

/// Time between the starts of two probes of an overdue agent.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two probes of a suspect. Each probe stays in the accept queue of a stopped daemon,
/// and a full queue makes the machine look dead.
pub(crate) const SUSPECT_PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two checks of a blocked port, so that the master notices a corrected firewall.
pub(crate) const PORT_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Time for which an agent is overdue before traffic avoids its tasks. It covers a lost packet, and
/// lets the brake engage first if many agents fall silent together.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);
/// Silence that makes an agent suspect although its machine answers. A restart or an upgrade takes
/// less time.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the time between two heartbeats of one agent, in a cluster of `agent_count` agents.
pub fn heartbeat_interval(agent_count: usize) -> Duration {
    Duration::from_millis(agent_count as u64 * 1000 / HEARTBEATS_PER_SECOND)
        .max(HEARTBEAT_INTERVAL_MIN)
}

/// Returns [`DAEMON_TIMEOUT`], extended in a large cluster.
pub(crate) fn daemon_timeout(agent_count: usize) -> Duration {
    DAEMON_TIMEOUT + extra_silence(agent_count)
}

/// Returns [`CONFIRMATION_TIMEOUT`], extended in a large cluster.
pub(crate) fn confirmation_timeout(agent_count: usize) -> Duration {
    CONFIRMATION_TIMEOUT + extra_silence(agent_count)
}

/// Returns the time that a large cluster adds to the normal silence between heartbeats.
fn extra_silence(agent_count: usize) -> Duration {
    heartbeat_interval(agent_count).saturating_sub(HEARTBEAT_INTERVAL_MIN)
}
