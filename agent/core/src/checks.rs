//! Health checks and general checks of command tasks, with the behaviour of Mesos' command
//! executor.
//!
//! ```text
//!  TASK_RUNNING ──delay──▶ Effect::Check ──▶ Checked ──interval──▶ Effect::Check …
//!                                                 │
//!              health check: healthy? ────────────┴──────────── check: result changed?
//!              update, eventually a kill                        update
//! ```
//!
//! | | health check (`TaskInfo.health_check`) | check (`TaskInfo.check`) |
//! |---|---|---|
//! | reports | the first success, every failure after the grace period, the first success after failures | every change of the result |
//! | as | `healthy`, `REASON_TASK_HEALTH_CHECK_STATUS_UPDATED` | `check_status`, `REASON_TASK_CHECK_STATUS_UPDATED` |
//! | kills | after `consecutive_failures` | never |
//!
//! Sources: Mesos' `src/checks/health_checker.cpp`, `checker.cpp`, `checker_process.cpp` and
//! `src/launcher/executor.cpp`. Mezzo differs in two ways:
//! - A task queues no check results while it has `PENDING_UPDATES_MAX` unacknowledged status
//!   updates. The latest result is reported after the next acknowledgement.
//! - Two regular runs of a check are at least `INTERVAL_MIN` apart.
//!
//! `TaskInfo.lifecycle` adds further health checks, whose results are combined in `healthy`, and a
//! readiness check, whose first success is reported as `ready`. `HealthCheck.startup_delay_seconds`
//! adds startup probes, which can only make a task healthy or ready sooner.
//!
//! Timeouts are enforced by the I/O layer around the core, which alone knows when a check really
//! began and can stop it.

mod health;
mod schedule;
mod status;

use std::time::Duration;

use mezzo_agent_container::{Check, CheckKind, CheckOutcome};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{FrameworkId, Now};

use self::health::{Health, HealthAction};
use self::schedule::{Run, Schedule};
pub(crate) use self::status::empty_status;
use self::status::status_of;

/// Number of a task's unacknowledged status updates at which the agent stops reporting check
/// results. Without the limit, a task whose health keeps changing would fill memory and disk while
/// its framework is disconnected. A resize of such a task fails.
pub(crate) const PENDING_UPDATES_MAX: usize = 16;

/// The checks of a running task.
#[derive(Debug)]
pub(crate) struct Checks {
    schedules: Vec<(CheckKind, Schedule)>,
    health: Vec<(CheckKind, Health)>,
    /// `Some(true)` once the readiness check has passed, reported or not.
    ready: Option<bool>,
    /// Latest combined result of the health checks, reported or not.
    healthy: Option<bool>,
    /// Latest result of the general check (`TaskInfo.check`, as opposed to the health check),
    /// reported or not.
    check_status: Option<v1::CheckStatusInfo>,
    /// The check whose latest result still has to be reported. Reporting was postponed because the
    /// task had too many unacknowledged updates.
    postponed: Option<CheckKind>,
}

/// The action to take after a check has finished: nothing, or a status update and possibly a kill
/// of the task.
pub(crate) enum CheckAction {
    Unchanged,
    Report { message: Option<String>, kill: bool },
}

impl Checks {
    /// Schedules the checks of a command that has run for `elapsed`. Returns `None` if the task has
    /// no checks. After an agent restart, `latest` and `failures` restore the earlier results.
    pub(crate) fn new(
        now: Now,
        info: &v1::TaskInfo,
        elapsed: Duration,
        latest: Option<&v1::TaskStatus>,
        failures: u32,
    ) -> Option<Checks> {
        let command_start = CommandStart { now, elapsed };
        let healthy = latest.and_then(|latest| latest.healthy);
        let check_status = latest
            .and_then(|latest| latest.check_status)
            .or_else(|| info.check.as_ref().and_then(empty_status));
        let ready = latest.and_then(|latest| latest.ready);

        let mut schedules = Vec::new();
        let mut health = Vec::new();
        for kind in CheckKind::PERIODIC.into_iter().filter(|kind| kind.probe(info).is_some()) {
            let definition = kind.definition(info);
            let (delay, interval, timeout) = match (definition, &info.check) {
                (Some(check), _) => {
                    (check.delay_seconds(), check.interval_seconds(), check.timeout_seconds())
                }
                (None, Some(check)) => {
                    (check.delay_seconds(), check.interval_seconds(), check.timeout_seconds())
                }
                (None, None) => continue,
            };

            // A readiness check that has passed does not run again.
            if kind != CheckKind::Readiness || ready.is_none() {
                let mut schedule = Schedule::new(command_start, delay, interval, timeout);
                if let Some(check) = definition
                    && (kind == CheckKind::Readiness || healthy.is_none())
                {
                    schedule.begin_startup(command_start, check);
                }
                schedules.push((kind, schedule));
            }

            if let Some(check) = definition
                && kind.is_health()
            {
                health.push((kind, Health::new(command_start, check, healthy, failures)));
            }
        }

        if schedules.is_empty() {
            return None;
        }
        Some(Checks { schedules, health, ready, healthy, check_status, postponed: None })
    }

    /// Returns the monotonic time of the check's next run.
    pub(crate) fn due_ns(&self, kind: CheckKind) -> Option<u64> {
        self.schedules.iter().find(|(other, _)| *other == kind)?.1.due_ns()
    }

    fn schedule_mut(&mut self, kind: CheckKind) -> Option<&mut Schedule> {
        Some(&mut self.schedules.iter_mut().find(|(other, _)| *other == kind)?.1)
    }

    /// Returns the highest number of consecutive failures among the health checks.
    pub(crate) fn health_failures(&self) -> u32 {
        self.health.iter().map(|(_, health)| health.failures()).max().unwrap_or(0)
    }

    pub(crate) fn stop(&mut self) {
        for (_, schedule) in &mut self.schedules {
            schedule.stop();
        }
    }

    pub(crate) fn begin(
        &mut self,
        framework: &FrameworkId,
        info: &v1::TaskInfo,
        kind: CheckKind,
    ) -> Option<Check> {
        let probe = kind.probe(info)?;
        let timeout = self.schedule_mut(kind)?.begin()?;
        Some(Check { framework: framework.clone(), kind, probe, timeout })
    }

    /// Evaluates an outcome and schedules the next run. Returns `None` if the outcome does not
    /// count: the check was not running, or a startup probe of a health check has failed.
    pub(crate) fn finish(
        &mut self,
        now: Now,
        info: &v1::TaskInfo,
        kind: CheckKind,
        outcome: &CheckOutcome,
    ) -> Option<CheckAction> {
        let schedule = self.schedule_mut(kind)?;
        let run = schedule.finish(now)?;
        Some(match kind {
            CheckKind::Health | CheckKind::FurtherHealth(_) => {
                if outcome.verdict() == Some(Ok(())) {
                    schedule.end_startup();
                } else if run == Run::Startup {
                    return None;
                }
                self.evaluate_health(now, kind, run, outcome)
            }
            CheckKind::Readiness => self.evaluate_readiness(info, outcome),
            CheckKind::PreStop => CheckAction::Unchanged,
            CheckKind::Check => self.evaluate_check(info, outcome),
        })
    }

    fn evaluate_health(
        &mut self,
        now: Now,
        kind: CheckKind,
        run: Run,
        outcome: &CheckOutcome,
    ) -> CheckAction {
        let health = self.health.iter_mut().find(|(other, _)| *other == kind);
        let (Some(result), Some((_, health))) = (outcome.verdict(), health) else {
            return CheckAction::Unchanged;
        };

        let action = if result.is_ok() { health.pass(run) } else { health.fail(now) };
        if action == HealthAction::Unchanged {
            return CheckAction::Unchanged;
        }

        let message = result.err().map(|cause| match health.failures() {
            0 | 1 => format!("The health check failed: {cause}"),
            failures => format!("The health check failed {failures} times in a row: {cause}"),
        });
        let all_pass = self.health.iter().all(|(_, health)| health.is_passing());
        if action == HealthAction::Healthy && !all_pass {
            return CheckAction::Unchanged;
        }

        self.healthy = Some(all_pass);
        CheckAction::Report { message, kill: action == HealthAction::Kill }
    }

    fn evaluate_readiness(&mut self, info: &v1::TaskInfo, outcome: &CheckOutcome) -> CheckAction {
        let http = CheckKind::Readiness.definition(info).and_then(|check| check.http.as_ref());
        let passed = match (outcome, http.filter(|http| !http.statuses.is_empty())) {
            (CheckOutcome::HttpStatus(code), Some(http)) => {
                http.statuses.contains(&u32::from(*code))
            }
            _ => outcome.verdict() == Some(Ok(())),
        };
        if !passed {
            return CheckAction::Unchanged;
        }

        self.schedules.retain(|(kind, _)| *kind != CheckKind::Readiness);
        self.ready = Some(true);
        CheckAction::Report { message: None, kill: false }
    }

    fn evaluate_check(&mut self, info: &v1::TaskInfo, outcome: &CheckOutcome) -> CheckAction {
        let status = info.check.as_ref().and_then(|check| status_of(check, outcome));
        if status.is_none() || status == self.check_status {
            return CheckAction::Unchanged;
        }
        self.check_status = status;
        CheckAction::Report { message: None, kill: false }
    }

    /// Returns a copy of the status `latest` with the current check results, or `None` if the task
    /// is not running. `pending` is the number of the task's unacknowledged updates. If it has
    /// reached `PENDING_UPDATES_MAX`, postpones the update and returns `None`.
    pub(crate) fn update(
        &mut self,
        now: Now,
        kind: CheckKind,
        latest: &v1::TaskStatus,
        pending: usize,
    ) -> Option<v1::TaskStatus> {
        self.postponed = (pending >= PENDING_UPDATES_MAX).then_some(kind);
        if self.postponed.is_some() || latest.state() != TaskState::TaskRunning {
            return None;
        }

        let reason = if kind.is_health() {
            Reason::TaskHealthCheckStatusUpdated
        } else {
            Reason::TaskCheckStatusUpdated
        };
        Some(v1::TaskStatus {
            reason: Some(reason as i32),
            timestamp: Some(now.unix_secs_f64()),
            healthy: self.healthy,
            ready: self.ready,
            size: None,
            check_status: self.check_status,
            ..latest.clone()
        })
    }

    /// Takes the check whose status update was postponed because the task had too many
    /// unacknowledged updates. Returns `None` if the task's status `latest` already shows the
    /// current check results.
    pub(crate) fn take_postponed(&mut self, latest: &v1::TaskStatus) -> Option<CheckKind> {
        let differs = latest.healthy != self.healthy
            || latest.ready != self.ready
            || latest.check_status != self.check_status;
        let kind = self.postponed.take()?;
        differs.then_some(kind)
    }
}

/// The start time of a command, stored as the time elapsed until `now`. A monotonic timestamp would
/// not work, because the command may have started before this agent process.
#[derive(Clone, Copy, Debug)]
struct CommandStart {
    now: Now,
    elapsed: Duration,
}

impl CommandStart {
    /// Returns the time for which the command has run.
    fn age(self, now: Now) -> Duration {
        self.elapsed.saturating_add(now.since(self.now.mono_ns))
    }

    /// Returns the time on the monotonic clock that is `seconds` after the command's start. If that
    /// time has already passed, returns the current time.
    fn plus(self, seconds: f64) -> u64 {
        self.now.plus(duration_from_secs(seconds).saturating_sub(self.elapsed))
    }
}

/// Converts a number of seconds from a protobuf field to a `Duration`. Negative values and NaN
/// become zero; huge values saturate.
fn duration_from_secs(seconds: f64) -> Duration {
    if seconds.is_nan() || seconds <= 0.0 {
        return Duration::ZERO;
    }
    Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
}
