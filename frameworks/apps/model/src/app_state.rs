//! Sums up an app's status in one word. The scheduler judges it, and all clients print it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::api::{AppStatus, DeploymentState, RunState};

/// Time after which an app is degraded if the instances that its autoscaler added are not ready.
const SCALING_TIME_MAX: Duration = Duration::from_mins(2);

/// The state of an app or a job. `docs/reference/states.md` defines each word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum AppState {
    Down,
    Held,
    Paused,
    Failed,
    Degraded,
    Canary,
    Waiting,
    Deploying,
    Sleeping,
    Completed,
    Stopped,
    Starting,
    Running,
    Unknown,
    Queued,
    Active,
    Suspended,
    Succeeded,
    Idle,
}

impl AppStatus {
    /// Sets `state` and `hidden_state` from the other fields.
    #[must_use]
    pub fn judged(mut self, now: Timestamp) -> AppStatus {
        if let Some(job) = &self.app.mezzo.job {
            let is_suspended = job.schedule.as_ref().is_some_and(|schedule| schedule.suspended);
            self.state = Some(self.state_of_job(is_suspended));
            return self;
        }

        let change = self.change_or_obstacle();
        (self.state, self.hidden_state) = if self.down {
            (Some(AppState::Down), change)
        } else {
            (Some(change.unwrap_or_else(|| self.state_at_rest(now))), None)
        };
        self
    }

    fn state_of_job(&self, is_suspended: bool) -> AppState {
        match self.last_run.as_ref().map(|run| (run.state, &run.waiting)) {
            _ if self.held => AppState::Held,
            _ if self.unknown > 0 => AppState::Unknown,
            Some((RunState::Active, Some(_))) => AppState::Queued,
            Some((RunState::Active, None)) if self.waiting.is_some() => AppState::Waiting,
            Some((RunState::Active, None)) => AppState::Active,
            Some((RunState::Failed, _)) => AppState::Failed,
            _ if is_suspended => AppState::Suspended,
            Some((RunState::Succeeded, _)) => AppState::Succeeded,
            Some((RunState::Stopped, _)) => AppState::Stopped,
            None => AppState::Idle,
        }
    }

    /// Returns the most urgent state of an app that is changing or blocked.
    fn change_or_obstacle(&self) -> Option<AppState> {
        let has_warning = self.crash_warning.is_some() || self.route_warning.is_some();
        Some(match self.deployment.as_ref().map(|deployment| deployment.state) {
            _ if self.held => AppState::Held,
            Some(DeploymentState::Paused) => AppState::Paused,
            _ if self.gave_up => AppState::Failed,
            _ if self.unknown > 0 => AppState::Degraded,
            Some(DeploymentState::AwaitingPromotion) => AppState::Canary,
            _ if self.waiting.is_some() => AppState::Waiting,
            Some(_) => AppState::Deploying,
            None if has_warning => AppState::Degraded,
            None => return None,
        })
    }

    fn state_at_rest(&self, now: Timestamp) -> AppState {
        match self.target as usize {
            _ if self.sleeping => AppState::Sleeping,
            0 if self.completed > 0 => AppState::Completed,
            0 => AppState::Stopped,
            target if self.ready >= target => AppState::Running,
            _ if self.is_scaling_up(now) => AppState::Starting,
            _ => AppState::Degraded,
        }
    }

    /// Returns whether only the instances that the autoscaler has just added are missing.
    fn is_scaling_up(&self, now: Timestamp) -> bool {
        let decision = self.autoscale.as_ref().and_then(|autoscale| autoscale.decisions.last());
        decision.is_some_and(|decision| {
            self.ready >= decision.from as usize
                && now.since(decision.time) < SCALING_TIME_MAX
                && self.last_failure.as_ref().is_none_or(|failure| failure.time <= decision.time)
        })
    }
}
