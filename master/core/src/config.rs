//! Configuration of the master's core.

use std::time::Duration;

use mezzo_proto::v1;

use crate::frameworks::CallRates;

/// Settings of the master's core. The default durations are those of Mesos 1.11 unless noted.
#[derive(Debug, Clone)]
pub struct Config {
    /// Description of this master, sent in SUBSCRIBED.
    pub master_info: v1::MasterInfo,
    /// Allow tasks to run as root of the host (`--root-submissions`).
    pub root_submissions: bool,
    /// Require agents to have a fault domain (`--require-agent-domain`).
    pub require_agent_domain: bool,
    /// Interval between HEARTBEAT events on each subscription.
    pub heartbeat_interval: Duration,
    /// Time after which an unanswered offer is rescinded; `None` means never.
    pub offer_timeout: Option<Duration>,
    /// Interval between pings to each connected agent.
    pub agent_ping_timeout: Duration,
    /// Number of consecutive unanswered pings after which an agent is unreachable.
    pub max_agent_ping_timeouts: u32,
    /// Time after which an agent is marked unreachable if it has not reregistered since a
    /// disconnection or a master failover. After a master failover, frameworks also get at least
    /// this long to resubscribe.
    pub agent_reregister_timeout: Duration,
    /// Maximum rate at which agents are marked unreachable; `None` means unlimited.
    pub agent_removal_rate_limit: Option<RateLimit>,
    /// Maximum percentage (0 to 100) of the known agents that a new leader may mark unreachable
    /// because they did not reregister. If more are missing, the master stops.
    pub recovery_agent_removal_limit_percent: f64,
    /// Rate limits for framework calls (`--rate-limits`).
    pub call_rates: CallRates,
    /// Number of completed frameworks to keep in the statistics (`--max-completed-frameworks`).
    pub completed_frameworks: usize,
    /// Interval at which the lists of unreachable and gone agents are pruned.
    pub registry_gc_interval: Duration,
    /// Maximum age of entries in the lists of unreachable and gone agents.
    pub registry_max_agent_age: Duration,
    /// Maximum length of the list of unreachable agents, and of the list of gone agents. The oldest
    /// entries are dropped first.
    pub registry_max_agent_count: usize,
}

/// A rate limit: `permits` events per period `per`, spread evenly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RateLimit {
    /// Number of events that are allowed per period `per`; at least 1.
    pub permits: u32,
    pub per: Duration,
}

impl RateLimit {
    /// Returns the minimum interval between two events.
    pub fn interval(self) -> Duration {
        self.per / self.permits.max(1)
    }
}

impl Config {
    /// Returns the defaults of Mesos 1.11 for a master described by `master_info`.
    pub fn new(master_info: v1::MasterInfo) -> Self {
        Self {
            master_info,
            require_agent_domain: false,
            root_submissions: false,
            heartbeat_interval: Duration::from_secs(15),
            offer_timeout: None,
            agent_ping_timeout: Duration::from_secs(15),
            max_agent_ping_timeouts: 5,
            agent_reregister_timeout: Duration::from_secs(600),
            agent_removal_rate_limit: None,
            recovery_agent_removal_limit_percent: 100.0,
            call_rates: CallRates::default(),
            completed_frameworks: 50,
            registry_gc_interval: Duration::from_secs(15 * 60),
            registry_max_agent_age: Duration::from_secs(2 * 7 * 24 * 60 * 60),
            registry_max_agent_count: 102_400,
        }
    }
}
