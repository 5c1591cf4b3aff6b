//! Starts the plans that have a schedule, and notices when they are overdue.

use std::time::Duration;

use mezzo_toolkit::next_cron_time;
use mezzo_types::Now;
use serde::{Deserialize, Serialize};

use super::Service;
use crate::context::Context;
use crate::plan::Origin;

/// Longest wait without a look at the wall clock, which can jump.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Time after which a run that has neither succeeded nor a running task is overdue.
const OVERDUE_MS: i64 = 3600 * 1000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Schedule {
    pub cron: String,
    next_unix_ms: Option<i64>,
    /// The time at which `next_unix_ms` was computed.
    #[serde(default)]
    computed_unix_ms: Option<i64>,
    /// The time of the first run since the last success.
    #[serde(default)]
    pub unfinished_since_unix_ms: Option<i64>,
}

impl Schedule {
    pub fn new(cron: String) -> Schedule {
        Schedule { cron, ..Schedule::default() }
    }

    /// Returns whether a run is due. The next run is computed from the present, so missed runs
    /// collapse into one run.
    fn advance(&mut self, now_ms: i64) -> bool {
        let is_due = self.next_unix_ms.is_some_and(|next| next <= now_ms);
        let has_clock_returned = self.computed_unix_ms.is_none_or(|computed| now_ms < computed);
        if is_due || has_clock_returned {
            self.next_unix_ms = Some(next_cron_time(&self.cron, "UTC", now_ms).unwrap_or(i64::MAX));
            self.computed_unix_ms = Some(now_ms);
        }
        if is_due || self.unfinished_since_unix_ms > Some(now_ms) {
            let since = self.unfinished_since_unix_ms.unwrap_or(now_ms);
            self.unfinished_since_unix_ms = Some(since.min(now_ms));
        }
        is_due
    }
}

impl Service {
    pub(super) fn trigger_schedules(&mut self, cx: &Context) {
        let mut due = Vec::new();
        for (plan, schedule) in &mut self.schedules {
            if schedule.advance(unix_ms(cx.now)) {
                due.push(plan.clone());
            }
            if let Some(next_ms) = schedule.next_unix_ms {
                cx.wake_at(cx.deadline(next_ms.saturating_mul(1_000_000)));
            }
            cx.wake_at(cx.now.plus(CLOCK_CHECK_INTERVAL));
        }

        for plan in due {
            self.trigger(&plan, Origin::Schedule);
        }
    }

    pub(super) fn overdue_plans(&self, now: Now) -> Vec<&str> {
        let mut overdue = Vec::new();
        if self.is_deleted() {
            return overdue;
        }

        for (name, schedule) in &self.schedules {
            let Some(since) = schedule.unfinished_since_unix_ms else { continue };
            let mut runs = self.plans.iter().filter(|plan| plan.header.name == *name);
            if unix_ms(now).saturating_sub(since) > OVERDUE_MS && !runs.any(|run| run.has_task()) {
                overdue.push(name.as_str());
            }
        }
        overdue
    }
}

fn unix_ms(now: Now) -> i64 {
    now.unix_ns / 1_000_000
}
