//! A running deployment in the JSON of Marathon 1.10.

use serde::Serialize;

use crate::{PathId, Timestamp};

/// An entry of `/v2/deployments`.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct DeploymentPlan {
    pub id: String,
    pub version: Timestamp,
    pub affected_apps: Vec<PathId>,
    pub affected_pods: Vec<PathId>,
    pub steps: Vec<DeploymentStep>,
    pub current_actions: Vec<CurrentAction>,
    /// Counts from 1.
    pub current_step: usize,
    pub total_steps: usize,
}

/// Actions that run at the same time.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct DeploymentStep {
    pub actions: Vec<DeploymentAction>,
}

/// A change of one app or pod. `action` is a name such as `RestartApplication` or `ScalePod`.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(untagged)]
pub enum DeploymentAction {
    App { action: &'static str, app: PathId },
    Pod { action: String, pod: PathId },
}

/// An action of the current step.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct CurrentAction {
    #[serde(flatten)]
    pub action: DeploymentAction,
    pub readiness_check_results: Vec<ReadinessResult>,
}

/// The result of a task's readiness check.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct ReadinessResult {
    pub name: String,
    pub task_id: String,
    pub ready: bool,
}
