//! Evaluation of health check results.

use mezzo_proto::v1;
use mezzo_types::Now;

use super::CommandStart;
use super::schedule::Run;

/// The health of a task.
#[derive(Debug)]
pub(crate) struct Health {
    is_passing: bool,
    failures: u32,
    /// Number of consecutive failures that kills the task; at least 1.
    limit: u32,
    /// Time on the monotonic clock at which the grace period ends; `None` if the check has no grace
    /// period, or a regular run has passed.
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
    /// Creates the health state of a task. After an agent restart, `reported` is the health in the
    /// task's latest status update, and `failures` is the number of consecutive failures so far.
    pub(super) fn new(
        command_start: CommandStart,
        check: &v1::HealthCheck,
        reported: Option<bool>,
        failures: u32,
    ) -> Health {
        let grace = check.grace_period_seconds();
        // A task whose health was reported either has passed a check or is past its grace period.
        // But the successful run may have been a startup probe, which does not end that period.
        let has_grace =
            grace > 0.0 && (reported.is_none() || check.startup_delay_seconds.is_some());
        Health {
            is_passing: reported == Some(true),
            failures: if reported == Some(false) { failures } else { 0 },
            limit: check.consecutive_failures().max(1),
            grace_end_ns: has_grace.then(|| command_start.plus(grace)),
        }
    }

    pub(super) fn failures(&self) -> u32 {
        self.failures
    }

    pub(super) fn is_passing(&self) -> bool {
        self.is_passing
    }

    pub(super) fn pass(&mut self, run: Run) -> HealthAction {
        if run == Run::Regular {
            self.grace_end_ns = None;
        }
        self.failures = 0;
        let was_passing = std::mem::replace(&mut self.is_passing, true);
        if was_passing { HealthAction::Unchanged } else { HealthAction::Healthy }
    }

    /// Evaluates the failure of a regular run.
    pub(super) fn fail(&mut self, now: Now) -> HealthAction {
        let was_passing = std::mem::replace(&mut self.is_passing, false);
        if self.grace_end_ns.is_some_and(|end| now.mono_ns <= end) {
            // Withdraw the success of a startup probe, so that the task gets no more requests.
            return if was_passing { HealthAction::Unhealthy } else { HealthAction::Unchanged };
        }
        self.failures = self.failures.saturating_add(1);
        if self.failures >= self.limit { HealthAction::Kill } else { HealthAction::Unhealthy }
    }
}
