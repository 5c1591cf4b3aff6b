//! The flags that only jobs have.

use std::time::Duration;

use mezzo_apps_model::{JobFields, Overlap, ScheduleFields, Seconds};
use mezzo_sdk::Port;

use super::{Draft, network, one_of, ports};
use crate::arguments::values::positive_duration;
use crate::task::run::parse_published_port;

const OVERLAPS: &[(&str, Overlap)] =
    &[("forbid", Overlap::Forbid), ("allow", Overlap::Allow), ("replace", Overlap::Replace)];

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Job")]
pub(crate) struct JobFlags {
    /// Number of tasks that must succeed. Each gets its number in MEZZO_INSTANCE_INDEX [default: 1]
    #[arg(long, value_name = "N")]
    completions: Option<u32>,

    /// Maximum number of simultaneous tasks of a run [default: 1]
    #[arg(long, value_name = "N")]
    parallelism: Option<u32>,

    /// Number of failed tasks that a run starts again [default: 0]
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

    /// Treatment of a scheduled run while an earlier run is active [default: forbid]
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
        network::join_default(draft);
        if !self.publish.is_empty() {
            ports::publish(&self.publish, draft);
        }

        let job = JobFields {
            completions: self.completions,
            parallelism: self.parallelism,
            retries: self.retries,
            timeout: self.timeout.map(Seconds),
            schedule: ScheduleFields {
                cron: self.schedule.clone(),
                time_zone: self.time_zone.clone(),
                overlap: self.overlap,
                suspended: (self.suspend || self.resume).then_some(self.suspend),
            },
            ..JobFields::default()
        };
        if draft.is_new() || job != JobFields::default() {
            draft.changes.mezzo.job = Some(job);
        }
    }
}
