//! Flags for disk isolation.

use std::time::Duration;

use mezzo_agent_containerizer::disks::{DiskOptions, Reserve};
use mezzo_types::{SizeError, format_duration, parse_size};

use super::DISK_WATCH_MIN;
use super::parsers::duration_at_least;

/// The part of [`Flags`](super::Flags) that limits the disk space of tasks.
#[derive(Clone, Debug, clap::Args)]
pub struct DiskFlags {
    /// Limit each task and each persistent volume to its `disk`.
    ///
    /// With project quotas on ext4 or XFS, writes beyond the limit fail. Elsewhere the agent
    /// measures the usage, and ends a task that exceeds its limit.
    #[arg(long, alias = "enforce_container_disk_quota", env = "MEZZO_ENFORCE_CONTAINER_DISK_QUOTA", num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(help_heading = "Isolation")]
    pub enforce_container_disk_quota: bool,

    /// Interval between measurements of a task's disk usage. Idle tasks are not measured.
    #[arg(long, alias = "container_disk_watch_interval", env = "MEZZO_CONTAINER_DISK_WATCH_INTERVAL", default_value = "5secs", value_parser = duration_at_least(DISK_WATCH_MIN))]
    #[arg(value_name = "TIME", help_heading = "Isolation")]
    pub container_disk_watch_interval: Duration,

    /// Space to keep free on the work directory's disk, such as 10GB; 0 for no reserve. `auto` is
    /// 1GB, but at most a fifth of the disk.
    ///
    /// If less is free, the agent removes unused images, caches and old sandboxes, and trims logs.
    /// Then it refuses new tasks, and stops the tasks that keep growing beyond their `disk`.
    #[arg(long, env = "MEZZO_DISK_RESERVE", default_value = "auto", value_name = "SIZE|auto", value_parser = parse_reserve)]
    #[arg(help_heading = "Isolation")]
    pub disk_reserve: Reserve,
}

impl DiskFlags {
    pub(crate) fn options(&self) -> DiskOptions {
        DiskOptions {
            enforce: self.enforce_container_disk_quota,
            interval: self.container_disk_watch_interval,
            reserve: self.disk_reserve,
        }
    }

    pub(super) fn flag_values(&self) -> [(&'static str, Option<String>); 3] {
        let reserve = match self.disk_reserve {
            Reserve::Automatic => "auto".to_owned(),
            Reserve::Bytes(bytes) => format!("{bytes}B"),
        };
        [
            ("enforce_container_disk_quota", Some(self.enforce_container_disk_quota.to_string())),
            (
                "container_disk_watch_interval",
                Some(format_duration(self.container_disk_watch_interval)),
            ),
            ("disk_reserve", Some(reserve)),
        ]
    }
}

fn parse_reserve(text: &str) -> Result<Reserve, SizeError> {
    match text {
        "auto" => Ok(Reserve::Automatic),
        "0" => Ok(Reserve::Bytes(0)),
        size => parse_size(size).map(Reserve::Bytes),
    }
}
