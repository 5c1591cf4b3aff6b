//! Flags for the removal of sandboxes and the rotation of logs.

use std::time::Duration;

use mezzo_agent_containerizer::sandbox::{LogLimits, PIECES_MAX, Retention, SandboxOptions};
use mezzo_types::{format_duration, parse_duration};

use super::DISK_WATCH_MIN;
use super::parsers::{duration_at_least, parse_fraction, size_at_least};

/// Minimum of `--task-log-max-size`; smaller files would be rotated constantly.
const LOG_BYTES_MIN: u64 = 64 << 10;

/// The part of [`Flags`](super::Flags) that concerns sandboxes and logs.
#[derive(Clone, Debug, clap::Args)]
pub struct SandboxFlags {
    /// Maximum time to keep the sandbox of an ended task, for example `1weeks` or `12hrs`.
    ///
    /// Sandboxes are removed sooner as the disk fills: at an age of gc-delay * max(0, 1 -
    /// gc-disk-headroom - disk usage).
    #[arg(long, alias = "gc_delay", env = "MEZZO_GC_DELAY", default_value = "1weeks", value_parser = parse_duration)]
    #[arg(value_name = "TIME", help_heading = "Sandboxes and logs")]
    pub gc_delay: Duration,

    /// Fraction of the work directory's disk, from 0 to 1, to keep free by removing the sandboxes
    /// of ended tasks.
    #[arg(long, alias = "gc_disk_headroom", env = "MEZZO_GC_DISK_HEADROOM", default_value_t = 0.1, value_parser = parse_fraction)]
    #[arg(help_heading = "Sandboxes and logs")]
    pub gc_disk_headroom: f64,

    /// Interval between disk usage checks.
    #[arg(long, alias = "disk_watch_interval", env = "MEZZO_DISK_WATCH_INTERVAL", default_value = "1mins", value_parser = duration_at_least(DISK_WATCH_MIN))]
    #[arg(value_name = "TIME", help_heading = "Sandboxes and logs")]
    pub disk_watch_interval: Duration,

    /// Size at which a task's stdout or stderr is rotated, for example `10M`; at least 64KB.
    #[arg(long, alias = "task_log_max_size", env = "MEZZO_TASK_LOG_MAX_SIZE", default_value = "100MB", value_name = "SIZE", value_parser = size_at_least(LOG_BYTES_MIN))]
    #[arg(help_heading = "Sandboxes and logs")]
    pub task_log_max_size: u64,

    /// Number of rotated files to keep for each stdout and stderr; stdout.1 is the newest.
    #[arg(long, alias = "task_log_files", env = "MEZZO_TASK_LOG_FILES", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=i64::from(PIECES_MAX)))]
    #[arg(help_heading = "Sandboxes and logs")]
    pub task_log_files: u32,
}

impl SandboxFlags {
    pub(crate) fn options(&self) -> SandboxOptions {
        SandboxOptions {
            retention: Retention { delay: self.gc_delay, headroom: self.gc_disk_headroom },
            disk_watch_interval: self.disk_watch_interval,
            logs: LogLimits { max_bytes: self.task_log_max_size, pieces: self.task_log_files },
        }
    }

    pub(super) fn flag_values(&self) -> [(&'static str, Option<String>); 5] {
        [
            ("gc_delay", Some(format_duration(self.gc_delay))),
            ("gc_disk_headroom", Some(self.gc_disk_headroom.to_string())),
            ("disk_watch_interval", Some(format_duration(self.disk_watch_interval))),
            ("task_log_max_size", Some(format!("{}B", self.task_log_max_size))),
            ("task_log_files", Some(self.task_log_files.to_string())),
        ]
    }
}
