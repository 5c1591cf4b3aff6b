//! The bodies of requests and responses; see `docs/reference/api.md`.

use std::collections::BTreeMap;

use mezzo_harms::Harm;
use serde::{Deserialize, Serialize};

use crate::{Files, Parameter, StepState, Values};

/// The name of a built-in package, or the files of a package.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum PackageSource {
    BuiltIn(String),
    Files(Files),
}

/// A new service, or changes of a service. Parameters that are left out keep their values.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Changes {
    pub package: Option<PackageSource>,
    pub profile: Option<String>,
    pub parameters: Values,
    /// Passwords that get random values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub generate: Vec<String>,
    /// Passwords whose old values stop working.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retire: Vec<String>,
}

/// Nodes to add.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewNodes {
    pub r#type: String,
    /// The first and the last index. The default is one node with the next index.
    pub indexes: Option<(u32, u32)>,
    pub parameters: Values,
}

/// The nodes for a [`NodeAction`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeSelection {
    /// Names of nodes or of node types.
    pub nodes: Vec<String>,
    /// The nodes' own settings, for `update`. `null` removes a setting.
    #[serde(default)]
    pub parameters: Values,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeAction {
    Update,
    Remove,
    Start,
    Stop,
    Restart,
    Replace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlanAction {
    Pause,
    Resume,
    Retry,
    Cancel,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct ServiceStatus {
    pub name: String,
    pub package: String,
    pub version: String,
    pub role: String,
    pub state: ServiceState,
    /// Sentences that explain any other state than `ready`.
    pub reasons: Vec<String>,
    /// Short phrases for the conditions that need an operator's attention, in any state.
    #[serde(default)]
    pub problems: Vec<String>,
    /// True if no plan proceeds until a user adopts the running tasks.
    #[serde(default)]
    pub held: bool,
    /// Passwords are masked.
    pub parameters: Values,
    pub nodes: Vec<NodeStatus>,
    /// The plans that have not ended, followed by the latest ended plans.
    pub plans: Vec<PlanStatus>,
    /// Unix time in seconds at which each of the package's plans last succeeded.
    pub last_success: BTreeMap<String, i64>,
    /// Absent unless the package has a plan `backup`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub backups: Option<BackupStatus>,
    /// Phrases for the effects of a request. Only the response to a dry run has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<String>,
    /// The effects that need a confirmation. Only the response to a dry run has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(skip))]
    pub harms: Vec<Harm>,
}

impl ServiceStatus {
    /// Returns the status of a service whose definition is not known.
    pub(crate) fn empty(name: &str, role: String, state: ServiceState) -> ServiceStatus {
        ServiceStatus {
            name: name.to_owned(),
            package: "unknown".to_owned(),
            version: String::new(),
            role,
            state,
            reasons: Vec::new(),
            problems: Vec::new(),
            held: false,
            parameters: Values::new(),
            nodes: Vec::new(),
            plans: Vec::new(),
            last_success: BTreeMap::new(),
            backups: None,
            effects: Vec::new(),
            harms: Vec::new(),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct BackupStatus {
    pub state: BackupState,
    /// A cron expression, in UTC.
    #[serde(default)]
    pub schedule: Option<String>,
    /// Unix time in seconds at which the last good backup ended.
    pub last_success: Option<i64>,
    /// The boolean parameter that sends the backups to the role's storage, if the package has it.
    pub storage_parameter: Option<String>,
    /// The role whose storage receives the backups, while that parameter is true.
    pub storage_role: Option<String>,
}

/// The state of a service's backups, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "snake_case")]
pub enum BackupState {
    /// The latest backup that has ended has failed.
    Failed,
    Overdue,
    Unscheduled,
    /// The first backup is still to come.
    Pending,
    Good,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "snake_case")]
pub enum ServiceState {
    Ready,
    /// A plan or a deletion has not ended.
    Busy,
    /// A node is neither ready nor stopped on request, a backup has failed, or the service is held
    /// after a restore of the masters.
    Degraded,
    /// A step has failed in a plan other than the backup, or the record is unreadable.
    Failed,
    /// Only the volumes are left.
    Deleted,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct NodeStatus {
    pub name: String,
    pub r#type: String,
    pub state: NodeState,
    pub leader: bool,
    pub host: String,
    /// The id of the volume.
    pub id: Option<String>,
    /// The host name of the agent.
    pub agent: Option<String>,
    #[serde(default)]
    pub agent_id: Option<String>,
    /// Unix time in seconds of the agent's last answer, while the agent is suspect.
    #[serde(default)]
    pub silent_since: Option<i64>,
    pub address: Option<String>,
    pub ports: BTreeMap<String, u16>,
    /// The id of the server's task.
    pub task: Option<String>,
    /// The id of the task that failed last, until the server is ready again.
    #[serde(default)]
    pub failed_task: Option<String>,
    pub settings: Values,
    pub outputs: Values,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    Pending,
    Starting,
    Ready,
    Unready,
    Stopping,
    Stopped,
    Maintenance,
    /// The agent has stopped answering, so the server may or may not be running.
    Unknown,
    Unreachable,
    Lost,
}

impl NodeState {
    pub const ALL: [Self; 10] = [
        Self::Pending,
        Self::Starting,
        Self::Ready,
        Self::Unready,
        Self::Stopping,
        Self::Stopped,
        Self::Maintenance,
        Self::Unknown,
        Self::Unreachable,
        Self::Lost,
    ];
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct PlanStatus {
    pub id: u64,
    pub name: String,
    pub state: PlanState,
    /// Empty once the plan has ended.
    pub phases: Vec<PhaseStatus>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "snake_case")]
pub enum PlanState {
    Waiting,
    Running,
    Paused,
    Failed,
    Complete,
    Cancelled,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct PhaseStatus {
    pub name: String,
    pub steps: Vec<StepStatus>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct StepStatus {
    /// A node, or a node type for a task that may run on any node.
    pub node: String,
    pub state: StepState,
    pub message: String,
}

/// The values and files that clients need.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Endpoints {
    pub endpoints: BTreeMap<String, String>,
    pub files: Files,
    /// Sentences that the users of these values should read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A service's use of the masters' secret store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ServiceSecrets {
    pub service: String,
    pub role: String,
    /// The versions that tasks need, such as `tls@1`, by parameter.
    pub pinned: BTreeMap<String, String>,
    /// True while the scheduler copies changed endpoints for apps.
    pub copying: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PackageSummary {
    pub name: String,
    pub version: String,
    pub description: String,
    pub parameters: BTreeMap<String, Parameter>,
    /// Descriptions by name.
    pub plans: BTreeMap<String, String>,
}

/// Displays the variants of enums by their names in JSON.
macro_rules! display_as_json {
    ($($kind:ty),*) => {$(
        impl std::fmt::Display for $kind {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.serialize(formatter)
            }
        }
    )*};
}

display_as_json!(NodeAction, PlanAction, ServiceState, NodeState, PlanState, StepState);
display_as_json!(crate::Operation, crate::ParameterType, crate::node::Mode, crate::package::Hook);
