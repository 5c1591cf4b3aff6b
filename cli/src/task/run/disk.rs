//! Arguments of `mezzo run` that limit disk space and disk I/O.

use mezzo_sdk::IoLimits;
use mezzo_types::{SizeError, parse_size};

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Disk I/O")]
pub(crate) struct IoArguments {
    /// Maximum bytes per second that an instance reads from each disk, such as 50M; at least 1M.
    #[arg(long, value_name = "SIZE", value_parser = parse_speed)]
    disk_read_bps: Option<u64>,

    /// Maximum bytes per second that an instance writes to each disk, such as 50M; at least 1M.
    #[arg(long, value_name = "SIZE", value_parser = parse_speed)]
    disk_write_bps: Option<u64>,

    /// Maximum read operations per second on each disk; at least 10.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(10..))]
    disk_read_iops: Option<u32>,

    /// Maximum write operations per second on each disk; at least 10.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(10..))]
    disk_write_iops: Option<u32>,
}

impl IoArguments {
    pub(crate) fn limits(&self) -> IoLimits {
        IoLimits {
            read_bytes_per_second: self.disk_read_bps,
            write_bytes_per_second: self.disk_write_bps,
            read_operations_per_second: self.disk_read_iops,
            write_operations_per_second: self.disk_write_iops,
        }
    }
}

/// Parses a size into bytes. Requires a unit, because a bare number means bytes to Docker and
/// megabytes to Mesos.
fn parse_speed(text: &str) -> Result<u64, String> {
    match parse_size(text) {
        Ok(bytes) if bytes >= 1 << 20 => Ok(bytes),
        Ok(_) | Err(SizeError::NoUnit) => {
            Err("must have a unit and be at least 1M, as in 50M".to_owned())
        }
        Err(error) => Err(error.to_string()),
    }
}
