//! The flags that only jobs have.

use std::time::Duration;

use mezzo_apps_model::{GangFields, Job, JobFields, Overlap, ScheduleFields, Seconds};
use mezzo_sdk::Port;

use super::{Draft, SpecificFlags, network, one_of, ports};
use crate::arguments::values::positive_duration;
use crate::output::failure::Failure;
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

impl SpecificFlags for JobFlags {
    fn write(&self, draft: &mut Draft) -> Result<(), Failure> {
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
            gang: self.gang_fields(draft.stored_job())?,
            schedule: self.schedule_fields(draft.stored_job())?,
            run_on_deploy: None,
        };
        if draft.is_new() || job != JobFields::default() {
            draft.changes.mezzo.job = Some(job);
        }
        Ok(())
    }
}

impl JobFlags {
    fn is_gang(&self, stored: Option<&Job>) -> bool {
        self.gang.is_some() || stored.is_some_and(|job| job.gang.is_some())
    }

    fn gang_fields(&self, stored: Option<&Job>) -> Result<GangFields, Failure> {
        if self.until_first && !self.is_gang(stored) {
            return Err(Failure::new("--until-first needs a gang, but the job is not a gang")
                .hint("create the job with --gang N, or leave out --until-first"));
        }
        Ok(GangFields { size: self.gang, until_first: self.until_first.then_some(true) })
    }

    fn schedule_fields(&self, stored: Option<&Job>) -> Result<ScheduleFields, Failure> {
        if self.schedule.is_none() && stored.is_none_or(|job| job.schedule.is_none()) {
            self.check_without_schedule(stored)?;
            return Ok(ScheduleFields::default());
        }

        Ok(ScheduleFields {
            cron: self.schedule.clone(),
            time_zone: self.time_zone.clone(),
            overlap: self.overlap,
            suspended: (self.suspend || self.resume).then_some(self.suspend),
        })
    }

    fn check_without_schedule(&self, stored: Option<&Job>) -> Result<(), Failure> {
        // The runs of a gang queue without a schedule too.
        let is_implied = self.overlap == Some(Overlap::Queue) && self.is_gang(stored);
        let flags = [
            ("--overlap", self.overlap.is_some() && !is_implied),
            ("--time-zone", self.time_zone.is_some()),
            ("--suspend", self.suspend),
            ("--resume", self.resume),
        ];

        let Some((flag, _)) = flags.iter().find(|(_, is_given)| *is_given) else { return Ok(()) };
        Err(Failure::new(format!("{flag} applies to scheduled runs, but the job has no schedule"))
            .hint(format!("add --schedule CRON, or leave out {flag}")))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        job: JobFlags,
    }

    /// Returns the refusal of flags that update a job with these `settings`.
    fn refusal(settings: &Value, line: &str) -> Option<String> {
        let flags = CommandLine::parse_from(["job"].into_iter().chain(line.split(' ')));
        let stored = serde_json::from_value(json!({"mezzo": {"job": settings}})).unwrap();
        flags.job.write(&mut Draft::update(stored)).err().map(|failure| failure.without_hint())
    }

    #[test]
    fn flag_that_needs_a_gang_or_a_schedule_is_refused_by_name() {
        let gang = json!({"gang": {"size": 2}});
        let scheduled = json!({"schedule": {"cron": "@daily"}});
        for (line, suitable) in [
            ("--until-first", &gang),
            ("--overlap queue", &gang),
            ("--overlap replace", &scheduled),
            ("--time-zone UTC", &scheduled),
            ("--suspend", &scheduled),
            ("--resume", &scheduled),
        ] {
            let message = refusal(&json!({}), line).unwrap();
            assert_eq!(message.split(' ').next(), line.split(' ').next(), "{message}");
            assert_eq!(refusal(suitable, line), None);
        }
        assert!(refusal(&gang, "--overlap replace").is_some());
    }
}
