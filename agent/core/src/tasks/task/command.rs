//! Transitions that only command tasks have. For other tasks, the executor runs the checks and
//! enforces the time limit.

use std::time::Duration;

use mezzo_agent_container::{Check, CheckKind, CheckOutcome};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_types::{FrameworkId, Now};

use crate::checks::{CheckAction, Checks};
use crate::effect::{Effect, TaskStage};
use crate::tasks::Task;
use crate::time::{duration, elapsed_since};

/// The end of the grace period that a pre-stop command cannot use, so that the task always gets its
/// stop signal.
const SIGNAL_TIME: Duration = Duration::from_secs(2);

impl Task {
    pub(crate) fn start_command(&mut self, now: Now, pid: i32) {
        self.stage = TaskStage::Running;
        self.pid = Some(pid);
        self.started_unix_ns = Some(now.unix_ns);
    }

    /// Returns the start time of the command.
    pub(crate) fn start_time_unix_ns(&self) -> Option<i64> {
        // Task records of earlier releases lack the start time. Use the timestamp of the
        // TASK_RUNNING status instead, because those releases sent that status only once, when the
        // command started.
        let running = self.latest().filter(|latest| latest.state() == TaskState::TaskRunning);
        self.started_unix_ns.or_else(|| Some((running?.timestamp? * 1e9) as i64))
    }

    /// Schedules the checks and the `max_completion_time`, both counted from the start of the
    /// command.
    pub(crate) fn supervise(&mut self, now: Now, started_unix_ns: Option<i64>) {
        if self.is_being_killed() {
            return;
        }

        let elapsed = started_unix_ns.map(|started| elapsed_since(now, started));
        // As in Mesos, zero means no limit.
        let limit =
            self.info().max_completion_time.as_ref().map(duration).filter(|limit| !limit.is_zero());
        self.completion_due_ns =
            limit.zip(elapsed).map(|(limit, elapsed)| now.plus(limit.saturating_sub(elapsed)));

        let failures = self.recovered_health_failures;
        let checks =
            Checks::new(now, self.info(), elapsed.unwrap_or_default(), self.latest(), failures);
        self.checks = checks.map(Box::new);
    }

    /// Cancels the checks and the `max_completion_time` of a command that has ended, so that they
    /// cannot change its result.
    pub(crate) fn end_supervision(&mut self) {
        self.completion_due_ns = None;
        self.checks = None;
    }

    /// Starts a check that is due, and returns the effect that runs it.
    pub(crate) fn begin_check(
        &mut self,
        framework: &FrameworkId,
        kind: CheckKind,
    ) -> Option<Effect> {
        let container = self.container.clone()?;
        let check = self.checks.as_mut()?.begin(framework, self.spec.info(), kind)?;
        Some(Effect::Check { container, check: Box::new(check) })
    }

    /// Returns the effect that runs the task's pre-stop command, if it has one and `grace` leaves
    /// time for it.
    pub(crate) fn pre_stop(&self, framework: &FrameworkId, grace: Duration) -> Option<Effect> {
        if grace.is_zero() {
            return None;
        }

        let kind = CheckKind::PreStop;
        let probe = kind.probe(self.info())?;
        let timeout = Some(grace - SIGNAL_TIME.min(grace / 2));
        let check = Box::new(Check { framework: framework.clone(), kind, probe, timeout });
        Some(Effect::Check { container: self.container.clone()?, check })
    }

    /// Evaluates the outcome of a check. Returns `None` if the outcome does not count.
    pub(crate) fn finish_check(
        &mut self,
        now: Now,
        kind: CheckKind,
        outcome: &CheckOutcome,
    ) -> Option<CheckAction> {
        self.checks.as_mut()?.finish(now, self.spec.info(), kind, outcome)
    }

    /// Returns a status with the current check results. Returns `None` and postpones the report if
    /// `pending`, the number of the task's unacknowledged updates, is too high.
    pub(crate) fn check_status_update(
        &mut self,
        now: Now,
        kind: CheckKind,
        pending: usize,
    ) -> Option<v1::TaskStatus> {
        self.checks.as_mut()?.update(now, kind, self.statuses.last()?, pending)
    }

    /// Takes the check whose status update was postponed because the task had too many
    /// unacknowledged updates. Returns `None` if the update is no longer needed.
    pub(crate) fn take_postponed_check(&mut self) -> Option<CheckKind> {
        let kind = self.checks.as_mut()?.take_postponed(self.statuses.last()?)?;
        (!self.is_being_killed()).then_some(kind)
    }
}
