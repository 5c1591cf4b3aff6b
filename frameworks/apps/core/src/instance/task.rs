//! The latest task of an instance, as its status updates describe it.

use std::net::IpAddr;

use mezzo_apps_model::{App, Timestamp};
use mezzo_instances::has_ended;
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{CheckStatusInfo, TaskState, TaskStatus};
use mezzo_text::OutOfMemory;
use mezzo_toolkit::PendingCleanup;
use serde::{Deserialize, Serialize};

use super::ContainerTask;

/// Limits on the stored parts of a status, which a custom executor chooses freely.
const MESSAGE_BYTES_MAX: usize = 1024;
const ADDRESSES_MAX: usize = 16;

/// The latest task of an [`Instance`](crate::Instance).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Task {
    /// Counts the tasks of the instance, from 1. A restore of the masters leaves a gap.
    pub incarnation: u64,
    #[serde(with = "state_name")]
    pub state: TaskState,
    /// Host ports, in the order of the definition.
    pub ports: Vec<u16>,
    pub addresses: Vec<IpAddr>,
    pub staged_at: Timestamp,
    pub started_at: Option<Timestamp>,
    /// True once the readiness check has passed.
    pub ready: bool,
    /// True if the scheduler has decided to stop the task.
    pub stopping: bool,
    /// True if a user has asked for the stop, so that a hold does not delay the kill.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_stop_requested: bool,
    /// True if the task was launched before its definition got the volumes of the project.
    #[serde(rename = "predates_mounts", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lacks_mounts: bool,
    /// True if the task has exited with 0, and its instance needs no further task.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_completed: bool,
    /// The release with which a resized task was launched, if it has segments. Peerings name that
    /// release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) resized_from: Option<Timestamp>,
    pub health: Health,
    /// Latest result of the app's `check`. After a failover, reconciliation brings it back.
    #[serde(skip)]
    pub check: Option<CheckStatusInfo>,
    /// The tasks of a pod, in the order of the definition. The other fields combine their states.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub containers: Vec<ContainerTask>,
    /// True if the task has been ready for `minHealthyTime`.
    pub(crate) available: bool,
    pub(crate) unreachable_since: Option<Timestamp>,
    /// True if the task has been unreachable for `inactiveAfterSeconds`.
    pub(crate) inactive: bool,
    /// True if the task is unreachable or has just failed a probe, and received requests until
    /// then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_routed: bool,
    /// Set while the task's process has ended, but the task has not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cleanup: Option<PendingCleanup>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) out_of_memory: Option<OutOfMemory>,
}

/// The combined result of a task's health checks. The agent reports each failure, but only the
/// first success in a row.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Health {
    /// `None` until the first result.
    pub healthy: Option<bool>,
    pub consecutive_failures: u32,
    pub first_success: Option<Timestamp>,
    pub last_success: Option<Timestamp>,
    pub last_failure: Option<Timestamp>,
    pub last_failure_cause: Option<String>,
}

impl Task {
    pub(crate) fn staged(
        app: &App,
        incarnation: u64,
        ports: Vec<u16>,
        staged_at: Timestamp,
    ) -> Task {
        let containers = app
            .containers
            .iter()
            .map(|container| ContainerTask::staged(container, staged_at))
            .collect();
        Task {
            incarnation,
            ports,
            containers,
            staged_at,
            state: TaskState::TaskStaging,
            ..Task::default()
        }
    }

    pub(super) fn apply(&mut self, status: &TaskStatus, time: Timestamp) {
        let state = status.state();
        if state == TaskState::TaskUnreachable {
            let reported = status.unreachable_time.map(|since| since.nanoseconds / 1_000_000);
            self.unreachable_since.get_or_insert(reported.map_or(time, Timestamp::from_unix_ms));
            self.state = state;
            return;
        }
        // An answer to RECONCILE has the latest state, and can overtake the updates that led there.
        if progress(state) < progress(self.state) {
            return;
        }

        self.state = state;
        self.unreachable_since = None;
        self.inactive = false;
        if state == TaskState::TaskRunning {
            self.started_at.get_or_insert(time);
            self.ready |= status.ready();
            self.check = status.check_status.or(self.check);
            self.health.apply(status, time);
        }

        if has_ended(state) {
            self.cleanup = None;
            self.out_of_memory = OutOfMemory::of(status).or(self.out_of_memory);
        } else if let Some(cleanup) = PendingCleanup::from_status(status) {
            self.cleanup = Some(cleanup);
        }

        let networks = status.container_status.iter().flat_map(|status| &status.network_infos);
        let addresses = networks.flat_map(|network| &network.ip_addresses);
        let addresses = addresses.filter_map(|address| address.ip_address().parse().ok());
        let addresses: Vec<IpAddr> = addresses.take(ADDRESSES_MAX).collect();
        if !addresses.is_empty() {
            self.addresses = addresses;
        }
    }
}

impl Health {
    fn apply(&mut self, status: &TaskStatus, time: Timestamp) {
        let is_probe = status.reason() == Reason::TaskHealthCheckStatusUpdated;
        let Some(healthy) = status.healthy else { return };
        if !is_probe && status.healthy == self.healthy {
            return;
        }

        self.healthy = Some(healthy);
        if healthy {
            self.consecutive_failures = 0;
            self.first_success.get_or_insert(time);
            self.last_success = Some(time);
        } else {
            self.consecutive_failures = self.consecutive_failures.saturating_add(1);
            self.last_failure = Some(time);
            self.last_failure_cause = Some(message_of(status));
        }
    }
}

fn progress(state: TaskState) -> u8 {
    match state {
        TaskState::TaskStaging | TaskState::TaskUnreachable => 0,
        TaskState::TaskStarting => 1,
        TaskState::TaskRunning => 2,
        TaskState::TaskKilling => 3,
        _ => 4,
    }
}

pub(crate) fn message_of(status: &TaskStatus) -> String {
    let message = status.message();
    message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned()
}

/// Returns Marathon's name of a state.
pub(crate) fn condition_of(state: TaskState) -> &'static str {
    match state {
        TaskState::TaskStaging => "Staging",
        TaskState::TaskStarting => "Starting",
        TaskState::TaskRunning => "Running",
        TaskState::TaskKilling => "Killing",
        TaskState::TaskFinished => "Finished",
        TaskState::TaskFailed => "Failed",
        TaskState::TaskKilled => "Killed",
        TaskState::TaskError => "Error",
        TaskState::TaskDropped => "Dropped",
        TaskState::TaskLost | TaskState::TaskGone | TaskState::TaskGoneByOperator => "Gone",
        TaskState::TaskUnreachable => "Unreachable",
        TaskState::TaskUnknown => "Unknown",
    }
}

/// Stores a state as its name.
pub(crate) mod state_name {
    use mezzo_proto::v1::TaskState;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(state: &TaskState, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(state.as_str_name())
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<TaskState, D::Error> {
        TaskState::from_str_name(&String::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom("unknown task state"))
    }
}
