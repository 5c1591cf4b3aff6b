//! Limits on block I/O: `io.max` on cgroup v2, and `blkio.throttle.*` on v1.
//!
//! Each limit applies separately to each disk that the machine has when the container starts. Reads
//! from the page cache are not limited. On cgroup v1, the kernel limits only direct writes and the
//! writes of `fsync`.

use std::fs;
use std::path::Path;

use mezzo_types::IoLimits;
use nix::libc::ENODEV;

use super::{CgroupError, Version, files};

/// Directory with all disks, but not their partitions, which the kernel cannot throttle.
const DISKS: &str = "/sys/block";

/// Sets the limits for every disk of the machine. Limiting only the disks of the container's
/// directories would miss file systems such as btrfs, whose device number is not that of a disk.
pub(super) fn set(dir: &Path, version: Version, limits: &IoLimits) -> Result<(), CgroupError> {
    let settings = [
        ("read_bps", "rbps", limits.read_bytes_per_second),
        ("write_bps", "wbps", limits.write_bytes_per_second),
        ("read_iops", "riops", limits.read_operations_per_second.map(u64::from)),
        ("write_iops", "wiops", limits.write_operations_per_second.map(u64::from)),
    ];

    for disk in disks()? {
        for (v1_name, v2_name, limit) in settings {
            let Some(limit) = limit else { continue };
            let (path, value) = match version {
                Version::V1 => (
                    dir.join(format!("blkio.throttle.{v1_name}_device")),
                    format!("{disk} {limit}"),
                ),
                Version::V2 => (dir.join("io.max"), format!("{disk} {v2_name}={limit}")),
            };

            // ENODEV means that the disk has just been removed.
            if let Err(error) = files::write_io(&path, &value)
                && error.raw_os_error() != Some(ENODEV)
            {
                return Err(CgroupError::Write { path, value, source: error.into() });
            }
        }
    }
    Ok(())
}

/// Returns `MAJOR:MINOR` of each disk that has a medium.
fn disks() -> Result<impl Iterator<Item = String>, CgroupError> {
    let entries =
        fs::read_dir(DISKS).map_err(|source| CgroupError::Read { path: DISKS.into(), source })?;
    Ok(entries.flatten().filter_map(|entry| {
        files::read_number(&entry.path().join("size")).ok().filter(|sectors| *sectors > 0)?;
        Some(files::read_io(&entry.path().join("dev")).ok()?.trim().to_owned())
    }))
}
