//! Slows down a disk for selected processes with cgroup I/O throttling.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::disk::Disk;

const UNIFIED: &str = "/sys/fs/cgroup";
const LEGACY: &str = "/sys/fs/cgroup/blkio";

/// The write speed of a disk for the processes in the cgroup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Speed {
    /// One write per second: a sync takes about a second.
    Slow,
    /// One byte per second: a sync takes an hour.
    Stuck,
    /// No limit.
    Full,
}

/// A cgroup that throttles writes to one disk. Dropping it lifts the limit and removes the cgroup.
/// Drop it before waiting for its processes to exit, because a process that is blocked in a
/// throttled write cannot exit.
#[derive(Debug)]
pub struct Throttle {
    group: PathBuf,
    /// `major:minor` of the disk.
    device: String,
    unified: bool,
}

impl Throttle {
    /// Moves the process `pid` into a new cgroup, initially without a limit. Its existing children
    /// are not moved.
    ///
    /// # Errors
    /// Fails if neither the `blkio` controller (cgroup v1) nor the `io` controller (v2) is
    /// available.
    pub fn attach(pid: i32, disk: &Disk) -> Result<Self> {
        let unified = Path::new(UNIFIED).join("cgroup.controllers").exists();
        let root = Path::new(if unified { UNIFIED } else { LEGACY });
        let control = if unified { "cgroup.procs" } else { "blkio.throttle.write_iops_device" };
        ensure!(
            root.join(control).exists(),
            "{} does not exist; mount the cgroup I/O controller, which this test needs to throttle a disk",
            root.join(control).display()
        );
        if unified {
            fs::write(root.join("cgroup.subtree_control"), "+io")
                .context("cannot enable the io controller of cgroup v2")?;
        }

        let group = root.join(format!("mezzo-e2e-slow-{pid}"));
        fs::create_dir(&group).with_context(|| format!("cannot create {}", group.display()))?;

        let metadata = fs::metadata(disk.path()).context("cannot find the disk's device number");
        let device = metadata.map(|metadata| {
            let device = metadata.dev();
            format!("{}:{}", nix::sys::stat::major(device), nix::sys::stat::minor(device))
        });
        let throttle = Self { group, device: device?, unified };
        throttle.write("cgroup.procs", &pid.to_string())?;
        Ok(throttle)
    }

    /// Sets the speed, which also applies to writes that are already queued.
    pub fn set(&self, speed: Speed) -> Result<()> {
        let device = &self.device;
        // The limits in write operations per second and in bytes per second. `None` means
        // unlimited.
        let (writes, bytes) = match speed {
            Speed::Slow => (Some(1), None),
            Speed::Stuck => (None, Some(1)),
            Speed::Full => (None, None),
        };
        let format_limit = |limit: Option<u32>, unlimited: &str| {
            limit.map_or_else(|| unlimited.to_owned(), |limit| limit.to_string())
        };

        if self.unified {
            let writes = format_limit(writes, "max");
            let bytes = format_limit(bytes, "max");
            return self.write("io.max", &format!("{device} wiops={writes} wbps={bytes}"));
        }

        let writes = format_limit(writes, "0");
        let bytes = format_limit(bytes, "0");
        self.write("blkio.throttle.write_iops_device", &format!("{device} {writes}"))?;
        self.write("blkio.throttle.write_bps_device", &format!("{device} {bytes}"))
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        let path = self.group.join(file);
        fs::write(&path, text)
            .with_context(|| format!("cannot write '{text}' to {}", path.display()))
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        // Ignore errors, because `drop` cannot return them. At worst, the cgroup is left behind.
        let _ = self.set(Speed::Full);
        let processes = fs::read_to_string(self.group.join("cgroup.procs")).unwrap_or_default();
        let parent_procs = self.group.with_file_name("cgroup.procs");
        for pid in processes.lines() {
            let _ = fs::write(&parent_procs, pid);
        }
        let _ = fs::remove_dir(&self.group);
    }
}
