//! Rules for replacing instances.

use serde::{Deserialize, Serialize};

/// Bounds on the number of instances during a restart, as fractions of `instances`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, rename_all = "camelCase")]
pub struct UpgradeStrategy {
    /// Share of additional instances that may run.
    pub maximum_over_capacity: f64,
    /// Share of instances that must stay healthy.
    pub minimum_health_capacity: f64,
}

impl Default for UpgradeStrategy {
    fn default() -> UpgradeStrategy {
        UpgradeStrategy { maximum_over_capacity: 1.0, minimum_health_capacity: 1.0 }
    }
}

/// The treatment of an instance whose agent is unreachable.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(
    rename_all = "lowercase",
    expecting = "must be \"disabled\", or an object with inactiveAfterSeconds and expungeAfterSeconds"
)]
pub enum UnreachableStrategy {
    /// Wait until the agent returns.
    Disabled,
    #[serde(untagged, rename_all = "camelCase")]
    Enabled {
        /// Time until a replacement starts.
        #[serde(default)]
        inactive_after_seconds: u64,
        /// Time until the instance is forgotten.
        #[serde(default)]
        expunge_after_seconds: u64,
    },
}

impl Default for UnreachableStrategy {
    fn default() -> UnreachableStrategy {
        UnreachableStrategy::Enabled { inactive_after_seconds: 0, expunge_after_seconds: 0 }
    }
}

/// The order in which otherwise equal instances are stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum KillSelection {
    #[default]
    YoungestFirst,
    OldestFirst,
}

/// Settings of resident apps that have no effect, as in Marathon 1.10.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, rename_all = "camelCase")]
pub struct Residency {
    pub relaunch_escalation_timeout_seconds: u64,
    pub task_lost_behavior: TaskLostBehavior,
}

impl Default for Residency {
    fn default() -> Residency {
        Residency {
            relaunch_escalation_timeout_seconds: 3600,
            task_lost_behavior: TaskLostBehavior::default(),
        }
    }
}

/// See [`Residency`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum TaskLostBehavior {
    #[default]
    WaitForever,
    RelaunchAfterTimeout,
}
