//! Arguments of `mezzo run` that limit disk space and disk I/O.

use mezzo_sdk::IoLimits;

use crate::output::quantity::parse_megabytes;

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

/// Parses the value of `--disk` into megabytes. Unlike other sizes, it may be 0.
pub(crate) fn parse_disk(text: &str) -> Result<f64, String> {
    if text == "0" { Ok(0.0) } else { parse_megabytes(text) }
}

/// Parses a size into bytes. Requires a unit, because a bare number means bytes to Docker and megabytes to Mesos.
fn parse_speed(text: &str) -> Result<u64, String> {
    let megabytes = parse_megabytes(text)?;
    if megabytes < 1.0 || text.ends_with(|c: char| c.is_ascii_digit()) {
        return Err("must have a unit and be at least 1M, as in 50M".to_owned());
    }
    Ok((megabytes * f64::from(1 << 20)) as u64)
}
