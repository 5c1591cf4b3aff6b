//! Evaluation of health check results.

use mezzo_proto::v1;
use mezzo_types::Now;

use super::CommandStart;

/// The health of a task.
#[derive(Debug)]
pub(crate) struct Health {
    /// True once the check has passed. From then on, failures count even during the grace period.
    has_passed: bool,
    failures: u32,
    /// Number of consecutive failures that kills the task; at least 1.
    limit: u32,
    /// Time on the monotonic clock at which the grace period ends; `None` if the check has no grace period.
    grace_end_ns: Option<u64>,
}

/// The action to take after a health check has returned a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HealthAction {
    Unchanged,
    /// Report the task as healthy.
    Healthy,
    /// Report the task as unhealthy.
    Unhealthy,
    /// Report the task as unhealthy, and kill it.
    Kill,
}

impl Health {
    /// Creates the health state of a task. After an agent restart, `reported` is the health in the task's latest status
    /// update, and `failures` is the number of consecutive failures so far.
    pub(super) fn new(
        command_start: CommandStart,
        check: &v1::HealthCheck,
        reported: Option<bool>,
        failures: u32,
    ) -> Health {
        let grace = check.grace_period_seconds();
        Health {
            // `reported` is the health that was reported before the agent restarted. If it is set, failures count at
            // once: the task either has passed a check, or was reported unhealthy and so is past its grace period. An
            // unhealthy task starts with at least one failure, so that its next success is reported as a change.
            has_passed: reported.is_some(),
            failures: if reported == Some(false) { failures.max(1) } else { 0 },
            limit: check.consecutive_failures().max(1),
            grace_end_ns: (grace > 0.0).then(|| command_start.plus(grace)),
        }
    }

    pub(super) fn failures(&self) -> u32 {
        self.failures
    }

    pub(super) fn is_passing(&self) -> bool {
        self.has_passed && self.failures == 0
    }

    pub(super) fn evaluate(&mut self, now: Now, passed: bool) -> HealthAction {
        if passed {
            let already_reported = self.is_passing();
            self.has_passed = true;
            self.failures = 0;
            return if already_reported { HealthAction::Unchanged } else { HealthAction::Healthy };
        }
        let in_grace = self.grace_end_ns.is_some_and(|end| now.mono_ns <= end);
        if !self.has_passed && in_grace {
            return HealthAction::Unchanged;
        }
        self.failures = self.failures.saturating_add(1);
        if self.failures >= self.limit { HealthAction::Kill } else { HealthAction::Unhealthy }
    }
}
