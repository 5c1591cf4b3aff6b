//! Counts the system calls of selected processes with kernel tracepoints.
//!
//! Each counter has its own tracing instance in a temporary tracefs mount, so it does not disturb
//! other tracing. The events are never read: the ring buffer's statistics give their number,
//! including overwritten events.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use tempfile::TempDir;

use crate::counters;

/// Tracepoints of the system calls that flush data to disk. Mezzo's on-disk store uses `fdatasync`.
pub const SYNCS: &[&str] = &[
    "syscalls/sys_enter_fsync",
    "syscalls/sys_enter_fdatasync",
    "syscalls/sys_enter_sync_file_range",
    "syscalls/sys_enter_sync",
    "syscalls/sys_enter_syncfs",
    "syscalls/sys_enter_msync",
];

/// The tracepoint that fires on entry to every system call.
pub const CALLS: &[&str] = &["raw_syscalls/sys_enter"];

/// A temporary tracefs mount.
pub struct Tracefs {
    directory: TempDir,
}

impl Tracefs {
    /// # Errors
    /// Tracefs cannot be mounted. Mounting requires root and a kernel with tracepoints.
    pub fn mount() -> Result<Tracefs> {
        let directory = tempfile::Builder::new().prefix("mezzo-tracefs-").tempdir();
        let directory = directory.context("cannot create a directory for tracefs")?;
        let none = None::<&str>;
        mount(Some("tracefs"), directory.path(), Some("tracefs"), MsFlags::empty(), none)
            .context("cannot mount tracefs")?;
        Ok(Tracefs { directory })
    }

    /// Counts `events` in all threads of `pids` and, with `children`, in their future descendants.
    ///
    /// # Errors
    /// The kernel does not have these tracepoints.
    pub fn count(&self, events: &[&str], pids: &[i32], children: bool) -> Result<Counter<'_>> {
        let name = format!("mezzo-bench-{}-{}", std::process::id(), events.len() + pids.len());
        let instances = self.directory.path().join("instances");
        let candidates = (0..).map(|number| instances.join(format!("{name}-{number}")));
        let instance = candidates.into_iter().find(|path| !path.exists()).unwrap_or_default();
        fs::create_dir(&instance).context("cannot create a tracing instance")?;
        let counter = Counter { instance, _tracefs: self };

        if children {
            write(&counter.instance.join("options/event-fork"), "1")?;
        }
        let mut threads = Vec::new();
        for pid in pids {
            threads.extend(counters::threads(*pid)?.iter().map(i32::to_string));
        }
        write(&counter.instance.join("set_event_pid"), &threads.join(" "))?;

        for event in events {
            let enable = counter.instance.join("events").join(event).join("enable");
            write(&enable, "1").with_context(|| format!("cannot enable the tracepoint {event}"))?;
        }
        Ok(counter)
    }
}

impl Drop for Tracefs {
    fn drop(&mut self) {
        let _ = umount2(self.directory.path(), MntFlags::MNT_DETACH);
    }
}

/// A counter of tracepoint events. Dropping it stops the counting.
pub struct Counter<'a> {
    instance: PathBuf,
    _tracefs: &'a Tracefs,
}

impl Counter<'_> {
    /// Returns the number of events so far.
    ///
    /// # Errors
    /// When the kernel's statistics cannot be read.
    pub fn events(&self) -> Result<u64> {
        let directory = self.instance.join("per_cpu");
        let processors = fs::read_dir(&directory).context("cannot list processors")?.flatten();
        let mut sum = 0;
        for processor in processors {
            let text = fs::read_to_string(processor.path().join("stats"));
            sum += event_count(&text.context("cannot read the statistics of the trace buffer")?);
        }
        Ok(sum)
    }
}

impl Drop for Counter<'_> {
    fn drop(&mut self) {
        let _ = write(&self.instance.join("events/enable"), "0");
        let _ = fs::remove_dir(&self.instance);
    }
}

/// Returns the number of events that one CPU's ring buffer received, including lost and consumed
/// events.
fn event_count(statistics: &str) -> u64 {
    let lines = statistics.lines().filter_map(|line| line.split_once(": "));
    lines
        .filter(|(name, _)| ["entries", "overrun", "dropped events", "read events"].contains(name))
        .filter_map(|(_, number)| number.trim().parse::<u64>().ok())
        .sum()
}

fn write(file: &Path, value: &str) -> Result<()> {
    fs::write(file, value).with_context(|| format!("cannot write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn counts_overwritten_events() {
        let text = "entries: 5\noverrun: 20\ncommit overrun: 0\nbytes: 260\ndropped events: 0\n\
                    read events: 300\n";
        assert_eq!(event_count(text), 325);
    }

    #[test]
    fn syncs_of_this_process_are_counted() {
        let pid = i32::try_from(std::process::id()).expect("the pid should fit in i32");
        let tracefs = Tracefs::mount().expect("tracefs should mount; run as root");
        let counter =
            tracefs.count(SYNCS, &[pid], false).expect("the tracepoint counter should start");

        let file = tempfile::NamedTempFile::new().expect("a temporary file should be created");
        for _ in 0..3 {
            File::open(file.path())
                .expect("the file should open")
                .sync_data()
                .expect("the file should sync");
        }
        assert_eq!(counter.events().expect("the event count should be readable"), 3);
    }
}
