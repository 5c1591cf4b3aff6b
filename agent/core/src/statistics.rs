//! Counters since the start of the process.

use std::collections::BTreeMap;

use mezzo_agent_container::{CheckKind, CheckOutcome};
use mezzo_proto::v1::{OperationState, TaskState};

use crate::revocable::Amount;

/// Counters for `/metrics`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Terminal updates, by state.
    pub tasks_ended: BTreeMap<TaskState, u64>,
    /// Tasks received, including rejected tasks.
    pub launches: u64,
    /// Duplicate launches.
    pub launches_repeated: u64,
    pub container_launch_errors: u64,
    pub acknowledgements_valid: u64,
    pub acknowledgements_invalid: u64,
    /// Numbers of executors launched and ended. A command task has no executor process, so its
    /// launch is not counted, but its end counts in `executors_ended`.
    pub executors_launched: u64,
    pub executors_ended: u64,
    /// Messages between frameworks and executors, in both directions. A message is valid if it was
    /// forwarded, and invalid if it was dropped because the receiver could not be reached.
    pub messages_valid: u64,
    pub messages_invalid: u64,
    /// Updates from executors. An update is invalid if it is malformed or names an unknown task.
    pub updates_valid: u64,
    pub updates_invalid: u64,
    /// Number of ended operations, by terminal state.
    pub operations_ended: BTreeMap<OperationState, u64>,
    /// Duplicate operations.
    pub operations_repeated: u64,
    pub operation_acknowledgements_valid: u64,
    pub operation_acknowledgements_invalid: u64,
    /// Registrations that a master confirmed.
    pub registrations: u64,
    /// Records that could not be recovered.
    pub recovery_errors: u64,
    /// Finished health checks, and the failures among them.
    pub health_checks: u64,
    pub health_checks_failed: u64,
    /// Number of finished general checks (`TaskInfo.check`, as opposed to health checks), and how
    /// many of them produced no result.
    pub checks: u64,
    pub checks_failed: u64,
    /// Number of health checks and general checks (`TaskInfo.check`) that the agent could not run.
    pub checks_unavailable: u64,
    /// Containers evicted for any cause, and the evictions for quality of service among them.
    pub evictions: u64,
    pub qos_evictions: u64,
    /// Number of times that the revocable containers were throttled.
    pub qos_throttles: u64,
    /// The current pool of revocable resources, and the amount that containers have borrowed.
    pub pool: Amount,
    pub borrowed: Amount,
}

impl Statistics {
    pub(crate) fn count_check(&mut self, kind: CheckKind, outcome: &CheckOutcome) {
        let failed = match (kind, outcome) {
            (_, CheckOutcome::Unavailable(_)) => {
                self.checks_unavailable += 1;
                return;
            }
            _ if kind.is_health() => outcome.verdict().is_some_and(|verdict| verdict.is_err()),
            _ => matches!(outcome, CheckOutcome::Failed(_)),
        };

        let (total_count, failed_count) = if kind.is_health() {
            (&mut self.health_checks, &mut self.health_checks_failed)
        } else {
            (&mut self.checks, &mut self.checks_failed)
        };
        *total_count += 1;
        *failed_count += u64::from(failed);
    }
}
