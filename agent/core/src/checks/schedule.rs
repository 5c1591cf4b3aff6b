//! The schedule of a check: a delay after the start, then an interval after each result.

use std::time::Duration;

use mezzo_types::Now;

use super::{CommandStart, duration_from_secs};

/// Minimum interval between runs. A zero interval would be a busy loop.
pub(crate) const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The timing of a single check.
#[derive(Debug)]
pub(crate) struct Schedule {
    interval: Duration,
    /// Time limit of a run; `None` if the task specifies zero, which means no limit.
    timeout: Option<Duration>,
    phase: Phase,
}

#[derive(Debug, PartialEq)]
enum Phase {
    /// The next run starts at this monotonic time, in nanoseconds.
    Due(u64),
    /// The I/O shell is running the check.
    Running,
    /// The check never runs again.
    Stopped,
}

impl Schedule {
    pub(super) fn new(
        command_start: CommandStart,
        delay: f64,
        interval: f64,
        timeout: f64,
    ) -> Schedule {
        let timeout = duration_from_secs(timeout);
        Schedule {
            interval: duration_from_secs(interval).max(INTERVAL_MIN),
            timeout: (!timeout.is_zero()).then_some(timeout),
            phase: Phase::Due(command_start.plus(delay)),
        }
    }

    pub(crate) fn due_ns(&self) -> Option<u64> {
        match self.phase {
            Phase::Due(due_ns) => Some(due_ns),
            Phase::Running | Phase::Stopped => None,
        }
    }

    /// Starts a run and returns its time limit. Returns `None` if no run is scheduled.
    pub(super) fn begin(&mut self) -> Option<Option<Duration>> {
        if !matches!(self.phase, Phase::Due(_)) {
            return None;
        }
        self.phase = Phase::Running;
        Some(self.timeout)
    }

    /// Finishes a run and returns the time of the next run. Returns `None` if the check was not running.
    pub(super) fn finish(&mut self, now: Now) -> Option<u64> {
        if self.phase != Phase::Running {
            return None;
        }
        let due_ns = now.plus(self.interval);
        self.phase = Phase::Due(due_ns);
        Some(due_ns)
    }

    pub(super) fn stop(&mut self) {
        self.phase = Phase::Stopped;
    }
}
