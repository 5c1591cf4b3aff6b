//! The flags that only jobs have.

use std::time::Duration;

use mezzo_apps_model::{GangFields, Job, JobFields, Overlap, ScheduleFields, Seconds};
use mezzo_sdk::Port;

use super::{Draft, network, one_of, ports};
use crate::arguments::values::positive_duration;
use crate::task::run::parse_published_port;

const OVERLAPS: &[(&str, Overlap)] = &[
    ("forbid", Overlap::Forbid),
    ("allow", Overlap::Allow),
    ("replace", Overlap::Replace),
    ("queue", Overlap::Queue),
];

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Job")]
pub(crate) struct JobFlags {
    /// Number of tasks that must succeed. Each gets its number in MEZZO_INSTANCE_INDEX [default: 1]
    #[arg(long, value_name = "N")]
    completions: Option<u32>,

    /// Maximum number of simultaneous tasks of a run [default: 1]
    #[arg(long, value_name = "N")]
    parallelism: Option<u32>,

    /// Number of tasks that start together or not at all, such as the ranks of a training run. If a
    /// task fails, all tasks stop.
    #[arg(long, value_name = "N", conflicts_with_all = ["completions", "parallelism"])]
    gang: Option<u32>,

    /// End the run of a gang when rank 0 succeeds, and stop the other tasks.
    #[arg(long)]
    until_first: bool,

    /// Number of times that a run starts a failed task, or a failed gang, again [default: 0]
    #[arg(long, value_name = "N")]
    retries: Option<u32>,

    /// Kill each task after this time, such as 30s or 5m.
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    timeout: Option<Duration>,

    /// Make a port of each task reachable on its machine, as in `mezzo run`; may be repeated.
    #[arg(short, long, value_name = "[[IP:]HOSTPORT:]PORT[/udp]", value_parser = parse_published_port)]
    publish: Vec<Port>,

    /// Times to run at, as in crontab: '30 2 * * *', '*/5 * * * *' or @daily.
    #[arg(long, alias = "cron", value_name = "CRON")]
    schedule: Option<String>,

    /// Time zone of the schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,

    /// Treatment of a scheduled run while an earlier run is active [default: forbid; queue for
    /// a gang]
    #[arg(long, value_name = "RULE", value_parser = one_of(OVERLAPS))]
    overlap: Option<Overlap>,

    /// Start no runs by the schedule.
    #[arg(long)]
    suspend: bool,

    /// Follow the schedule again.
    #[arg(long, conflicts_with = "suspend")]
    resume: bool,
}

impl JobFlags {
    pub(in crate::app) fn write(&self, draft: &mut Draft) {
        if self.gang.is_some() {
            network::prefer_cluster(draft);
        } else {
            network::join_default(draft);
        }
        if !self.publish.is_empty() {
            ports::publish(&self.publish, draft);
        }

        let job = JobFields {
            completions: self.completions,
            parallelism: self.parallelism,
            retries: self.retries,
            timeout: self.timeout.map(Seconds),
            gang: GangFields { size: self.gang, until_first: self.until_first.then_some(true) },
            schedule: self.schedule_fields(draft.stored_job()),
            run_on_deploy: None,
        };
        if draft.is_new() || job != JobFields::default() {
            draft.changes.mezzo.job = Some(job);
        }
    }

    fn schedule_fields(&self, stored: Option<&Job>) -> ScheduleFields {
        let is_gang = self.gang.is_some() || stored.is_some_and(|job| job.gang.is_some());
        let has_schedule =
            self.schedule.is_some() || stored.is_some_and(|job| job.schedule.is_some());
        // The rule is a part of the schedule, but the runs of a gang queue without a schedule too.
        let is_implied = self.overlap == Some(Overlap::Queue) && is_gang && !has_schedule;

        ScheduleFields {
            cron: self.schedule.clone(),
            time_zone: self.time_zone.clone(),
            overlap: if is_implied { None } else { self.overlap },
            suspended: (self.suspend || self.resume).then_some(self.suspend),
        }
    }
}
