//! The messages of the calls that the master's handlers answer.

use serde::{Deserialize, Serialize};

/// The values with which the editor completes a developer's new app. Empty for other users.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct AppDefaults {
    /// The developer's roles. Relative names belong to the group of the first role.
    pub roles: Vec<String>,
    /// The Unix user of an app without an image.
    pub user: Option<String>,
}

/// A permission that the page checks before it offers an action.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
pub struct Permission {
    /// The name of an ACL, such as `drain_agents`.
    pub action: String,
    /// The object of the action, or `None` for all objects.
    pub object: Option<String>,
    /// The role to which the object belongs, such as the role of a task.
    pub role: Option<String>,
}

/// The task to kill.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct KillTask {
    pub framework_id: String,
    pub task_id: String,
}

/// The master that should become the leader.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct HandOver {
    /// The master's id, or 0 to let the leader choose.
    pub node_id: u64,
}

/// The subject for which the allocator explains its offers.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum Explain {
    FrameworkId(String),
    Role(String),
    AgentId(String),
}
