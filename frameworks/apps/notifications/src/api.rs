//! The JSON of `/mezzo/v1/notifications`.

use mezzo_apps_model::role_flag;
use mezzo_journal::Timestamp;
use serde::{Deserialize, Serialize};

/// The path of the list of targets.
pub const TARGETS_PATH: &str = "/mezzo/v1/notifications";
/// The path of the private networks that targets may use.
pub const NETWORKS_PATH: &str = "/mezzo/v1/notification-networks";

/// Number of failures in a row that count as a problem. A receiver that restarts causes fewer.
const FAILURES_OF_PROBLEM: u32 = 3;

/// The entries of the journal that a target gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum Selection {
    /// Problems and their ends.
    #[default]
    Failures,
    All,
}

/// The body of a request that adds a target. All its texts are secrets, so it has no `Debug`.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub struct NewTarget {
    pub url: String,
    #[serde(default)]
    pub on: Selection,
    /// The URL of an outside monitor.
    #[cfg_attr(test, ts(optional))]
    pub heartbeat: Option<String>,
    #[cfg_attr(test, ts(optional))]
    pub template: Option<String>,
}

/// A target without its secrets.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct TargetStatus {
    pub name: String,
    /// `None` for a target of the cluster.
    pub role: Option<String>,
    pub on: Selection,
    pub author: Option<String>,
    pub has_template: bool,
    pub messages: DeliveryStatus,
    pub heartbeat: Option<DeliveryStatus>,
    /// The reason why the target needs attention.
    pub problem: Option<String>,
}

/// The outcomes of the requests to one URL.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct DeliveryStatus {
    #[cfg_attr(test, ts(type = "string | null"))]
    pub last_success: Option<Timestamp>,
    pub failure: Option<DeliveryFailure>,
}

/// The attempts since the last success.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct DeliveryFailure {
    #[cfg_attr(test, ts(type = "string"))]
    pub since: Timestamp,
    pub attempts: u32,
    /// The cause of the latest failure.
    pub reason: String,
}

impl TargetStatus {
    /// Returns the command that sends a sample to this target.
    pub fn test_command(&self) -> String {
        let owner = self.role.as_deref().map_or_else(|| "--cluster".to_owned(), role_flag);
        format!("mezzo notify test {} {owner}", self.name)
    }
}

impl DeliveryStatus {
    pub(crate) fn record(&mut self, time: Timestamp, outcome: Result<(), String>) {
        let earlier = self.failure.take();
        let Err(reason) = outcome else {
            self.last_success = Some(time);
            return;
        };

        let (since, attempts) = earlier.map_or((time, 0), |known| (known.since, known.attempts));
        self.failure =
            Some(DeliveryFailure { since, attempts: attempts.saturating_add(1), reason });
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.failure.as_ref().is_some_and(|failure| failure.attempts >= FAILURES_OF_PROBLEM)
    }

    /// Describes a lasting failure of the `requests`.
    pub(crate) fn problem(&self, requests: &str) -> Option<String> {
        let reason = &self.failure.as_ref()?.reason;
        self.is_failing().then(|| format!("{requests} keep failing: {reason}"))
    }
}
