//! Detects out-of-memory kills through the kernel's notifications.
//!
//! Cgroup v2 signals `POLLPRI` on `memory.events` after each kill. Cgroup v1 signals an eventfd
//! when memory has run out, *before* it kills, so the kill counter is then polled until it
//! increases. The counters of failed allocations (`failcnt`) are not used: they stay 0 when memory
//! and swap share one limit.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mezzo_types::format_size;
use nix::sys::eventfd::{EfdFlags, EventFd};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::{CgroupError, OomVictim, Version, files, kernel_log};

/// Delays between reads of the v1 kill counter after an event. The kill follows within
/// microseconds, unless the kernel first writes a long report to a slow console.
const V1_POLL_DELAYS_MS: [u64; 14] = [0, 1, 1, 2, 2, 5, 5, 10, 20, 50, 100, 200, 500, 1000];

/// Watches one container for out-of-memory kills.
#[derive(Debug)]
pub struct OomWatch {
    source: Source,
    seen_kills: u64,
}

#[derive(Debug)]
enum Source {
    V1 { event: AsyncFd<File>, control: PathBuf },
    V2 { events: AsyncFd<File>, path: PathBuf },
}

impl OomWatch {
    /// Starts watching the memory cgroup `dir` for out-of-memory kills. Kills from before this call
    /// are reported too. Needs a tokio runtime.
    pub(super) fn open(dir: &Path, version: Version) -> Result<Self, CgroupError> {
        let source = match version {
            Version::V1 => {
                let control = dir.join("memory.oom_control");
                let watch_error =
                    |source: io::Error| CgroupError::Watch { path: control.clone(), source };
                let file = File::open(&control).map_err(watch_error)?;
                let event = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)
                    .map_err(|e| watch_error(e.into()))?;

                files::write_io(
                    &dir.join("cgroup.event_control"),
                    &format!("{} {}", event.as_raw_fd(), file.as_raw_fd()),
                )
                .map_err(watch_error)?;
                let event = files::watch(event, Interest::READABLE).map_err(watch_error)?;
                Source::V1 { event, control }
            }
            Version::V2 => {
                let path = dir.join("memory.events");
                let watch_error =
                    |source: io::Error| CgroupError::Watch { path: path.clone(), source };
                let file = File::open(&path).map_err(watch_error)?;
                let events = files::watch(file, Interest::PRIORITY).map_err(watch_error)?;
                Source::V2 { events, path }
            }
        };
        Ok(OomWatch { source, seen_kills: 0 })
    }

    /// Waits for a new kill and returns the total number of kills. Fails when the cgroup is
    /// removed. Cancel-safe, because the kernel keeps the count.
    pub async fn next(&mut self) -> Result<u64, CgroupError> {
        loop {
            match &mut self.source {
                Source::V1 { event, control } => {
                    for pause in V1_POLL_DELAYS_MS {
                        let kills = files::keyed_value(&files::read(control)?, "oom_kill");
                        if kills > self.seen_kills {
                            self.seen_kills = kills;
                            return Ok(kills);
                        }

                        // Cgroup v1 signals the eventfd before it kills, so the kill counter may
                        // lag. If the eventfd was signalled, reread the counter after each pause.
                        // Otherwise stop polling and wait for the eventfd.
                        let mut count = [0; 8];
                        let pending = event.get_mut().read(&mut count).is_ok();
                        if pause == 0 && !pending {
                            break;
                        }
                        tokio::time::sleep(Duration::from_millis(pause)).await;
                    }

                    let mut ready = event
                        .readable()
                        .await
                        .map_err(|source| CgroupError::Watch { path: control.clone(), source })?;
                    ready.clear_ready();
                }
                Source::V2 { events, path } => {
                    let watch_error =
                        |source: io::Error| CgroupError::Watch { path: path.clone(), source };
                    let text = files::reread(events.get_mut()).map_err(watch_error)?;
                    let kills = files::keyed_value(&text, "oom_kill");
                    if kills > self.seen_kills {
                        self.seen_kills = kills;
                        return Ok(kills);
                    }

                    let mut ready = events.ready(Interest::PRIORITY).await.map_err(watch_error)?;
                    ready.clear_ready();
                }
            }
        }
    }
}

/// Sets `/proc/PID/oom_score_adj` for all processes that `pids` lists. Takes several rounds,
/// because a child that is forked meanwhile may inherit the old score.
pub(super) fn set_score(
    pids: impl Fn() -> Result<Vec<i32>, CgroupError>,
    score: u32,
) -> Result<(), CgroupError> {
    const ROUNDS: usize = 8;

    let score = score.to_string();
    for _ in 0..ROUNDS {
        let mut is_changed = false;
        for pid in pids()? {
            let path = PathBuf::from(format!("/proc/{pid}/oom_score_adj"));
            // An unreadable file means that the process has exited.
            if std::fs::read_to_string(&path).is_ok_and(|current| current.trim() != score) {
                match files::write_io(&path, &score) {
                    Err(error) if is_process_gone(&error) => {}
                    Err(source) => {
                        let source = source.into();
                        return Err(CgroupError::Write { path, value: score, source });
                    }
                    Ok(()) => is_changed = true,
                }
            }
        }
        if !is_changed {
            break;
        }
    }
    Ok(())
}

fn is_process_gone(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(nix::libc::ESRCH)
}

/// Returns the number of out-of-memory kills so far in the memory cgroup `dir`.
pub(super) fn kills(dir: &Path, version: Version) -> Result<u64, CgroupError> {
    let file = match version {
        Version::V1 => "memory.oom_control",
        Version::V2 => "memory.events",
    };
    Ok(files::keyed_value(&files::read(&dir.join(file))?, "oom_kill"))
}

/// Details of an out-of-memory kill. The `Display` text becomes the message of the task's final
/// status update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OomReport {
    /// `None` if the container had no limit and the machine ran out of memory.
    pub limit_bytes: Option<u64>,
    pub peak_bytes: u64,
    pub kills: u64,
    pub victim: Option<OomVictim>,
    /// The non-zero entries of `memory.stat`. On v1, these are the totals that include child
    /// cgroups.
    pub statistics: Vec<(String, u64)>,
}

impl OomReport {
    pub(super) fn read(dir: &Path, version: Version, name: &str) -> Result<Self, CgroupError> {
        let number = |file: &str| files::read_number(&dir.join(file));
        let (limit_bytes, usage_bytes, peak) = match version {
            Version::V1 => (
                number("memory.limit_in_bytes")?,
                number("memory.usage_in_bytes")?,
                number("memory.max_usage_in_bytes"),
            ),
            Version::V2 => {
                (number("memory.max")?, number("memory.current")?, number("memory.peak"))
            }
        };

        let statistics = files::read(&dir.join("memory.stat"))?
            .lines()
            .filter_map(|line| line.split_once(' '))
            .filter_map(|(key, value)| Some((key.to_owned(), value.trim().parse().ok()?)))
            .filter(|(key, value)| {
                *value != 0 && (version == Version::V2 || key.starts_with("total_"))
            })
            .collect();

        Ok(OomReport {
            // cgroup v1 shows a missing limit as a number near 2^63.
            limit_bytes: (limit_bytes < 1 << 62).then_some(limit_bytes),
            // Before Linux 5.19, cgroup v2 does not record the peak usage. Use the limit as the
            // peak then, because the usage reached the limit when the kill happened.
            peak_bytes: peak.unwrap_or(usage_bytes.max(limit_bytes)),
            kills: kills(dir, version)?,
            victim: kernel_log::victim_in(name),
            statistics,
        })
    }
}

impl fmt::Display for OomReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = self.limit_bytes.map_or("no limit".to_owned(), format_size);
        let peak = format_size(self.peak_bytes);
        write!(f, "Memory limit exceeded: Requested: {limit} Maximum Used: {peak}")?;
        if let Some(victim) = &self.victim {
            write!(f, "\nKilled by the kernel: process {} ({})", victim.pid, victim.name)?;
        }
        write!(f, "\n\nMEMORY STATISTICS: \n")?;
        for (key, value) in &self.statistics {
            writeln!(f, "{key} {value}")?;
        }
        Ok(())
    }
}
