//! `mezzo explain task`: the statuses of a task.

use std::cmp::Ordering;

use mezzo_apps_model::Timestamp;
use mezzo_sdk::v1::{Task, TaskStatus};
use mezzo_sdk::{ProcessExit, state_name};
use mezzo_text::status_message;
use serde::Serialize;

use crate::output::{Row, json};

/// The JSON form of one status update. Times are seconds since 1970.
#[derive(Debug, Serialize)]
pub(super) struct StatusRow {
    /// State in Mesos' spelling, such as `TASK_RUNNING`.
    state: &'static str,
    #[serde(skip)]
    time: Option<f64>,
    reported_at: Option<Timestamp>,
    exit_code: Option<u8>,
    signal: Option<u8>,
    /// Result of the health check, if the status has a result.
    healthy: Option<bool>,
    reason: Option<&'static str>,
    message: Option<String>,
    agent_id: String,

    /// Seconds since the previous status.
    #[serde(skip)]
    seconds_later: Option<f64>,
}

/// Returns the statuses of a task, the oldest first.
pub(super) fn status_rows(task: &Task) -> Vec<StatusRow> {
    let mut previous_time = None;
    let row = |status: &TaskStatus| {
        let (exit_code, signal) = match ProcessExit::of(status) {
            Some(ProcessExit::Exited(code)) => (Some(code), None),
            Some(ProcessExit::Signaled(signal)) => (None, Some(signal)),
            None => (None, None),
        };
        let time = status.timestamp;
        let seconds_later = time
            .zip(std::mem::replace(&mut previous_time, time))
            .map(|(now, previous)| now - previous);

        StatusRow {
            state: state_name(status.state),
            time,
            reported_at: time.map(json::time),
            exit_code,
            signal,
            healthy: status.healthy,
            reason: status.reason.is_some().then(|| status.reason().as_str_name()),
            message: Some(status_message(status).into_owned())
                .filter(|message| !message.is_empty()),
            agent_id: task.agent_id.value.clone(),
            seconds_later,
        }
    };
    task.statuses.iter().map(row).collect()
}

impl StatusRow {
    /// Orders by time. A `TASK_KILLING` has the same time as the failure that caused it, and
    /// follows that failure.
    pub(super) fn order(&self, other: &Self) -> Ordering {
        let is_killing = |row: &Self| row.state == "TASK_KILLING";
        let by_time = self.time.unwrap_or_default().total_cmp(&other.time.unwrap_or_default());
        by_time.then(is_killing(self).cmp(&is_killing(other)))
    }
}

impl Row for StatusRow {
    const HEADINGS: &'static [&'static str] = &["STATE", "AFTER", "REASON", "MESSAGE"];

    fn cells(&self) -> Vec<String> {
        let reason = match self.reason {
            Some(reason) => reason.trim_start_matches("REASON_"),
            // When a failed health check kills a task, the final status has no `reason` field, as
            // in Mesos. Supply a reason for display.
            None if self.state == "TASK_KILLED" && self.healthy == Some(false) => {
                "health check failed"
            }
            None => "",
        };
        vec![
            self.state.trim_start_matches("TASK_").to_lowercase(),
            self.seconds_later.map(|seconds| format!("{seconds:.1}s")).unwrap_or_default(),
            reason.to_lowercase().replace('_', " "),
            self.message.clone().unwrap_or_default(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::TaskState;

    use super::*;

    #[test]
    fn names_failed_health_check_as_reason_of_kill() {
        for (healthy, reason) in [(None, ""), (Some(false), "health check failed")] {
            let state = TaskState::TaskKilled as i32;
            let status = TaskStatus { state, healthy, ..Default::default() };
            let task = Task { statuses: vec![status], ..Default::default() };
            assert_eq!(status_rows(&task)[0].cells(), ["killed", "", reason, ""]);
        }
    }
}
