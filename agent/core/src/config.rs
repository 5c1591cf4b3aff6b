//! The agent's configuration.

use std::time::Duration;

use mezzo_proto::internal::v1::VolumeDriver;
use mezzo_proto::storage::v1::PropertyNames;
use mezzo_proto::v1;
use mezzo_status_updates::Backoff;

use crate::identity::explicit::property_names;

/// Time between SIGTERM and SIGKILL unless a kill policy overrides it (Mesos' value).
pub const DEFAULT_KILL_GRACE: Duration = Duration::from_secs(3);

/// Default timeouts for executors (Mesos' values).
pub const DEFAULT_EXECUTOR_REGISTRATION_TIMEOUT: Duration = Duration::from_secs(60);
pub const DEFAULT_EXECUTOR_REREGISTRATION_TIMEOUT: Duration = Duration::from_secs(2);
pub const DEFAULT_EXECUTOR_SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// Settings from the agent's flags and its host.
#[derive(Clone, Debug)]
pub struct Config {
    /// The agent's description without `id`, which comes from the checkpoint or from the first
    /// registration.
    pub info: v1::AgentInfo,
    /// The resources and attributes in `info` that flags have set. The machine or a plugin reported
    /// the rest.
    pub explicit: PropertyNames,
    /// Version that the agent reports to the master.
    pub version: String,
    /// The kernel's boot id.
    pub boot_id: String,
    /// IP address of the tasks, reported in every status.
    pub ip: String,
    pub kill_grace: Duration,
    /// Time that an executor has to subscribe after its launch.
    pub executor_registration_timeout: Duration,
    /// Time that an executor has to subscribe again after a restart of the agent.
    pub executor_reregistration_timeout: Duration,
    /// Default time that an executor has to exit after SHUTDOWN.
    pub executor_shutdown_grace: Duration,
    pub backoff: Backoff,
    /// Changes of flags that are allowed after the agent has joined the cluster.
    pub reconfiguration_policy: ReconfigurationPolicy,
    /// True if the agent listens on any free port (`--port=0`). A different port after a restart
    /// then does not count as a configuration change.
    pub any_port: bool,
    /// Time at which the masters last accepted a new address of the machine, in milliseconds since
    /// 1970. After a move, the agent keeps its id under another host name, and ends its tasks.
    pub moved_ms: Option<u64>,
    /// True if the agent has a source of secrets of its own (`--secrets`).
    pub resolves_secrets: bool,
    /// The drivers of external volumes (`--volume-drivers`).
    pub volume_drivers: Vec<VolumeDriver>,
    pub lending: LendingConfig,
}

/// Settings for revocable resources and evictions.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LendingConfig {
    pub mode: Lend,
    /// Maximum time between SIGTERM and SIGKILL for an evicted task.
    pub eviction_grace: Duration,
    /// Highest tolerated ratio of a regular container's run-queue delay to its CPU time. `None`
    /// tolerates any delay.
    pub qos_max_delay: Option<f64>,
}

impl Default for LendingConfig {
    fn default() -> Self {
        LendingConfig {
            mode: Lend::Off,
            eviction_grace: DEFAULT_KILL_GRACE,
            qos_max_delay: Some(0.25),
        }
    }
}

/// The resources that an agent lends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lend {
    Off,
    /// The CPUs and memory that no regular container has requested.
    Unallocated,
    /// The same memory, and the CPU time that regular containers have not used in the last minute.
    Unused,
}

/// Permitted changes to the configuration of a registered agent (Mesos'
/// `--reconfiguration_policy`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReconfigurationPolicy {
    /// The configuration must not change.
    #[default]
    Equal,
    /// Resources and attributes may grow or be added, and a domain may be added.
    Additive,
}

impl Config {
    pub fn new(info: v1::AgentInfo, version: &str, boot_id: &str, ip: &str) -> Self {
        Config {
            explicit: property_names(&info.resources, &info.attributes),
            info,
            version: version.to_owned(),
            boot_id: boot_id.to_owned(),
            ip: ip.to_owned(),
            kill_grace: DEFAULT_KILL_GRACE,
            executor_registration_timeout: DEFAULT_EXECUTOR_REGISTRATION_TIMEOUT,
            executor_reregistration_timeout: DEFAULT_EXECUTOR_REREGISTRATION_TIMEOUT,
            executor_shutdown_grace: DEFAULT_EXECUTOR_SHUTDOWN_GRACE,
            backoff: Backoff::default(),
            reconfiguration_policy: ReconfigurationPolicy::default(),
            any_port: false,
            moved_ms: None,
            resolves_secrets: false,
            volume_drivers: Vec::new(),
            lending: LendingConfig::default(),
        }
    }
}
