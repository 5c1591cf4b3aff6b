//! The flags that only jobs have.

use std::time::Duration;

use mezzo_apps_model::Seconds;
use mezzo_sdk::Port;
use serde_json::json;

use super::{Draft, network, ports};
use crate::arguments::values::positive_duration;
use crate::task::run::parse_published_port;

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
    #[arg(long, value_name = "RULE", value_parser = ["forbid", "allow", "replace"])]
    overlap: Option<String>,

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
        draft.set("mezzo/job", draft.is_new().then(|| json!({})));
        draft.set("mezzo/job/completions", self.completions);
        draft.set("mezzo/job/parallelism", self.parallelism);
        draft.set("mezzo/job/retries", self.retries);
        draft.set("mezzo/job/timeout", self.timeout.map(Seconds));
        draft.set("mezzo/job/schedule/cron", &self.schedule);
        draft.set("mezzo/job/schedule/timeZone", &self.time_zone);
        draft.set("mezzo/job/schedule/overlap", &self.overlap);
        draft.set(
            "mezzo/job/schedule/suspended",
            (self.suspend || self.resume).then_some(self.suspend),
        );
    }
}
