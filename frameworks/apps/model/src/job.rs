//! Jobs and their schedules.

use mezzo_toolkit::next_cron_time;
use serde::{Deserialize, Serialize};

use crate::{Gang, OneOff, Seconds, Timestamp};

/// The key `mezzo.job`. A run starts on request or by the schedule. A job without a schedule also
/// runs when it is created, unless it is a gang.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Job {
    /// Number of tasks that must succeed in a run. Their indexes count from 0.
    pub completions: u32,
    /// Maximum number of simultaneous tasks of a run.
    pub parallelism: u32,
    /// Number of failed tasks that a run replaces, or of failed attempts that a gang repeats. The
    /// next failure fails the run.
    pub retries: u32,
    /// Maximum run time of each task, enforced by the agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Seconds>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Schedule>,
    /// True to run each new configuration once. The apps that depend on the job start or change
    /// only after a success.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub run_on_deploy: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub one_off: Option<OneOff>,
    /// Makes the tasks start and end together. `completions` and `parallelism` are then the gang's
    /// size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gang: Option<Gang>,
}

impl Job {
    /// Returns whether creating the job starts its first run. A gang is too costly for a run that
    /// lacks the variables of a request.
    pub fn runs_when_created(&self) -> bool {
        !self.has_trigger() && self.gang.is_none()
    }

    /// Returns whether each run needs a request, including the first run.
    pub fn runs_only_on_request(&self) -> bool {
        !self.has_trigger() && self.gang.is_some()
    }

    fn has_trigger(&self) -> bool {
        self.schedule.is_some() || self.run_on_deploy
    }

    /// Returns whether a run waits until the earlier runs have ended.
    pub fn queues_runs(&self) -> bool {
        let overlap = self.schedule.as_ref().map(|schedule| schedule.overlap);
        self.gang.is_some() || overlap == Some(Overlap::Queue)
    }
}

impl Default for Job {
    fn default() -> Job {
        Job {
            completions: 1,
            parallelism: 1,
            retries: 0,
            timeout: None,
            schedule: None,
            run_on_deploy: false,
            one_off: None,
            gang: None,
        }
    }
}

/// The times at which a job runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Schedule {
    /// Five fields as in crontab(5), six with leading seconds, or a name such as `@daily`.
    pub cron: String,
    /// Name from the IANA database, such as `Europe/Berlin`.
    pub time_zone: String,
    pub overlap: Overlap,
    pub suspended: bool,
}

impl Default for Schedule {
    fn default() -> Schedule {
        Schedule {
            cron: String::new(),
            time_zone: "UTC".to_owned(),
            overlap: Overlap::default(),
            suspended: false,
        }
    }
}

impl Schedule {
    /// Returns the first scheduled time after `time`, or `None` if the schedule is suspended or has
    /// ended.
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        if self.suspended {
            return None;
        }
        next_cron_time(&self.cron, &self.time_zone, time.unix_ms()).map(Timestamp::from_unix_ms)
    }
}

/// The action at a scheduled time while an earlier run is still active.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum Overlap {
    /// Skip the new run.
    #[default]
    Forbid,
    /// Start the new run as well.
    Allow,
    /// Stop the earlier run.
    Replace,
    /// Start the new run when the earlier runs have ended. This is the default of a gang.
    Queue,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(cron: &str, after: &str) -> String {
        let time_zone = "Europe/Berlin".to_owned();
        let schedule = Schedule { cron: cron.to_owned(), time_zone, ..Schedule::default() };
        schedule.next_after(after.parse().unwrap()).unwrap().to_string()
    }

    #[test]
    fn next_run_is_strictly_later() {
        assert_eq!(next("@daily", "2026-01-10T23:00:00Z"), "2026-01-11T23:00:00.000Z");
        assert_eq!(next("* * * * * *", "2026-01-10T23:00:00.7Z"), "2026-01-10T23:00:01.000Z");
    }

    #[test]
    fn bounded_search_finds_the_rarest_date() {
        assert_eq!(next("0 12 * 2 1#5", "2072-03-01T00:00:00Z"), "2112-02-29T11:00:00.000Z");
    }

    #[test]
    fn daily_job_runs_once_when_clocks_change() {
        assert_eq!(next("30 2 * * *", "2026-03-28T12:00:00Z"), "2026-03-29T01:00:00.000Z");
        assert_eq!(next("30 2 * * *", "2026-10-24T12:00:00Z"), "2026-10-25T00:30:00.000Z");
        assert_eq!(next("30 2 * * *", "2026-10-25T00:30:00Z"), "2026-10-26T01:30:00.000Z");
    }
}
