//! The state of a kill in progress.

use std::time::Duration;

use mezzo_proto::v1;
use mezzo_proto::v1::executor::event;
use mezzo_types::Now;

use crate::tasks::Task;
use crate::time::nanos;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KillCause {
    /// A framework or an operator requested the kill, directly or through a shutdown.
    Requested,
    /// The task exceeded its `max_completion_time`.
    CompletionTime,
    /// The task's health check failed too often.
    Unhealthy,
    Draining,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Kill {
    /// Time of the first kill request. If the request was made before the agent restarted,
    /// `mono_ns` is computed from the checkpointed wall-clock time.
    pub(super) requested_at: Now,
    pub(super) grace: Duration,
    /// Grace period to put into the KILL event for the executor. It overrides the task's kill
    /// policy.
    pub(super) executor_grace: Option<Duration>,
    /// Monotonic time at which the grace period ends and the agent destroys the container. Set only
    /// during the grace period of a command task.
    pub(super) due_ns: Option<u64>,
    pub(super) cause: KillCause,
}

impl Task {
    pub(crate) fn is_being_killed(&self) -> bool {
        self.kill.is_some()
    }

    pub(crate) fn kill_cause(&self) -> Option<KillCause> {
        Some(self.kill?.cause)
    }

    pub(crate) fn kill_explanation(&self) -> Option<&str> {
        self.kill_explanation.as_deref()
    }

    pub(crate) fn explain_kill(&mut self, message: String) {
        self.kill_explanation = Some(message);
    }

    /// Begins to kill a command task, and stops its checks. Only a running command gets its grace
    /// period.
    pub(crate) fn begin_kill(&mut self, now: Now, grace: Duration, cause: KillCause) {
        let due_ns = self.is_running().then(|| now.plus(grace));
        self.kill = Some(Kill { requested_at: now, grace, executor_grace: None, due_ns, cause });
        self.completion_due_ns = None;
        if let Some(checks) = &mut self.checks {
            checks.stop();
        }
    }

    /// Shortens the grace period of a kill in progress to `grace`, counted from the first kill
    /// request. Returns whether the deadline became earlier.
    pub(crate) fn shorten_grace_period(&mut self, grace: Duration) -> bool {
        let Some(kill) = &mut self.kill else { return false };
        let new_due_ns = kill.requested_at.plus(grace);
        let sooner = kill.due_ns.is_some_and(|due_ns| new_due_ns < due_ns);
        if sooner {
            kill.grace = grace;
            kill.due_ns = Some(new_due_ns);
        }
        sooner
    }

    pub(crate) fn end_grace_period(&mut self) {
        if let Some(kill) = &mut self.kill {
            kill.due_ns = None;
        }
    }

    /// Records a kill that is delegated to the task's executor. The executor also enforces the
    /// grace period.
    pub(crate) fn delegate_kill(&mut self, now: Now, grace: Option<Duration>, cause: KillCause) {
        let kill = self.kill.get_or_insert(Kill {
            requested_at: now,
            grace: grace.unwrap_or_default(),
            executor_grace: None,
            due_ns: None,
            cause,
        });
        kill.executor_grace = grace.or(kill.executor_grace);
    }

    /// Returns the KILL event for the task's executor if the task is being killed.
    pub(crate) fn kill_event(&self) -> Option<event::Kill> {
        let policy = |grace| v1::KillPolicy {
            grace_period: Some(v1::DurationInfo { nanoseconds: nanos(grace) }),
        };
        let kill_policy = self.kill?.executor_grace.map(policy);
        Some(event::Kill { task_id: self.info().task_id.clone(), kill_policy })
    }

    /// Changes the cause of a kill in progress from `Requested` to `Draining`. Mesos also
    /// attributes such a kill to the drain. Returns whether the cause changed.
    pub(crate) fn attribute_kill_to_drain(&mut self) -> bool {
        let Some(kill) = self.kill.as_mut().filter(|kill| kill.cause == KillCause::Requested)
        else {
            return false;
        };
        kill.cause = KillCause::Draining;
        true
    }
}
