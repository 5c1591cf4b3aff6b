//! Counts the system calls of selected processes with kernel tracepoints.
//!
//! Each counter has its own tracing instance in a temporary tracefs mount, so it does not disturb
//! other tracing. The ring buffer's statistics give the number of events, including overwritten
//! events. The buffer itself holds about the last 20,000 events of each CPU.

use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use nix::fcntl::OFlag;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use tempfile::TempDir;

use crate::wait::retry;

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
        let name = format!("mezzo-{}-{}", std::process::id(), events.len() + pids.len());
        let instances = self.directory.path().join("instances");
        let candidates = (0..).map(|number| instances.join(format!("{name}-{number}")));
        let instance = candidates.into_iter().find(|path| !path.exists()).unwrap_or_default();
        fs::create_dir(&instance).context("cannot create a tracing instance")?;
        let counter = Counter { instance, _tracefs: self };

        if children {
            write(&counter.instance.join("options/event-fork"), "1")?;
        }
        // A thread that starts between the listing and the write would never be traced.
        retry("a stable list of threads", || {
            let listed = threads(pids);
            // An empty list would select all processes of the machine.
            ensure!(!listed.is_empty(), "the processes {pids:?} have exited");
            write(&counter.instance.join("set_event_pid"), &listed.join(" "))?;
            ensure!(threads(pids).iter().all(|id| listed.contains(id)), "a thread has started");
            Ok(())
        })?;

        for event in events {
            let enable = counter.instance.join("events").join(event).join("enable");
            write(&enable, "1").with_context(|| format!("cannot enable the tracepoint {event}"))?;
        }
        Ok(counter)
    }

    /// Traces `pids` and their future descendants for [`Counter::take_system_calls`].
    ///
    /// # Errors
    /// The kernel was built without `CONFIG_FTRACE_SYSCALLS`.
    pub fn trace_system_calls(&self, pids: &[i32]) -> Result<Counter<'_>> {
        let entries = fs::read_dir(self.directory.path().join("events/syscalls"))
            .context("cannot list the system calls; the kernel needs CONFIG_FTRACE_SYSCALLS")?;
        let mut events = Vec::new();
        for entry in entries {
            events.push(format!("syscalls/{}", entry?.file_name().display()));
        }

        events.retain(|event| event.starts_with("syscalls/sys_enter_"));
        self.count(&Vec::from_iter(events.iter().map(String::as_str)), pids, true)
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

    /// Returns the system calls since the last call of this method, the oldest first. A process
    /// that traces itself must [`stop`](Self::stop) first, because each read adds a call.
    ///
    /// # Errors
    /// When the trace cannot be read.
    pub fn take_system_calls(&self) -> Result<Vec<SystemCall>> {
        let mut pipe = File::options()
            .read(true)
            .custom_flags(OFlag::O_NONBLOCK.bits())
            .open(self.instance.join("trace_pipe"))
            .context("cannot open the trace")?;

        let mut trace = Vec::new();
        if let Err(error) = pipe.read_to_end(&mut trace)
            && error.kind() != ErrorKind::WouldBlock
        {
            return Err(error).context("cannot read the trace");
        }
        Ok(String::from_utf8_lossy(&trace).lines().filter_map(SystemCall::parse).collect())
    }

    /// Stops the counting, and keeps the events.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn stop(&self) -> Result<()> {
        write(&self.instance.join("tracing_on"), "0")
    }

    /// Returns whether a traced thread runs, or waits for a processor or a disk.
    ///
    /// # Errors
    /// When the list of traced threads cannot be read.
    pub fn has_busy_thread(&self) -> Result<bool> {
        let threads = fs::read_to_string(self.instance.join("set_event_pid"))
            .context("cannot list the traced threads")?;
        Ok(threads.lines().any(|id| {
            let status = fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
            status.contains("State:\tR") || status.contains("State:\tD")
        }))
    }
}

impl Drop for Counter<'_> {
    fn drop(&mut self) {
        let _ = write(&self.instance.join("events/enable"), "0");
        let _ = fs::remove_dir(&self.instance);
    }
}

/// A thread's entry into a system call.
#[derive(Debug)]
pub struct SystemCall {
    /// The thread's name, or `<...>` if the kernel has forgotten it.
    pub thread: String,
    pub thread_id: i32,
    /// The kernel's name of the call, such as `openat` or `newfstatat`.
    pub name: String,
    arguments: String,
}

impl SystemCall {
    /// Parses a line such as `mezzo-init-42 [001] ..... 7.5: sys_close(fd: 3)`.
    fn parse(line: &str) -> Option<Self> {
        let (context, call) = line.split_once(": sys_")?;
        let (task, _) = context.rsplit_once('[')?;
        let (thread, thread_id) = task.trim().rsplit_once('-')?;
        let (name, arguments) = call.split_once('(')?;
        Some(Self {
            thread: thread.to_owned(),
            thread_id: thread_id.parse().ok()?,
            name: name.to_owned(),
            arguments: arguments.to_owned(),
        })
    }

    pub fn writes_to_stdout(&self) -> bool {
        self.name == "write" && self.arguments.starts_with("fd: 1,")
    }
}

/// Returns the ids of the threads of those `pids` that still exist.
fn threads(pids: &[i32]) -> Vec<String> {
    let lists = pids.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")));
    lists.flatten().flatten().map(|entry| entry.file_name().display().to_string()).collect()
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
