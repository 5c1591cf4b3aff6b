//! The schedule of a check: a delay after the start, then an interval after each result.
//!
//! A check with `startup_delay_seconds` also has *startup probes* between these regular runs, until
//! it has passed.

use std::time::Duration;

use mezzo_proto::v1;
use mezzo_types::Now;

use super::{CommandStart, duration_from_secs};

/// Minimum interval between runs. A zero interval would be a busy loop.
pub(crate) const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Minimum pause before a startup probe over TCP or HTTP. A command is more expensive, and keeps
/// [`INTERVAL_MIN`].
const NETWORK_PAUSE_MIN: Duration = Duration::from_millis(2);
/// The pause before a startup probe is the task's age divided by this number. A server is thus
/// found at most a quarter later than it was ready, and the number of probes grows only with the
/// logarithm of its start time.
const AGE_PER_PAUSE: u32 = 4;

/// The timing of a single check.
#[derive(Debug)]
pub(crate) struct Schedule {
    interval: Duration,
    /// Time limit of a run; `None` if the task specifies zero, which means no limit.
    timeout: Option<Duration>,
    /// Monotonic time of the next regular run, in nanoseconds.
    regular_ns: u64,
    startup: Option<Startup>,
    phase: Phase,
}

/// The timing of startup probes.
#[derive(Debug)]
struct Startup {
    command_start: CommandStart,
    pause_min: Duration,
    /// Monotonic time of the next startup probe, in nanoseconds.
    due_ns: u64,
}

/// The reason for a run of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Run {
    Regular,
    Startup,
}

#[derive(Debug, PartialEq)]
enum Phase {
    Waiting,
    /// The I/O shell is running the check.
    Running(Run),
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
            regular_ns: command_start.plus(delay),
            startup: None,
            phase: Phase::Waiting,
        }
    }

    /// Adds startup probes if `check` asks for them.
    pub(super) fn begin_startup(&mut self, command_start: CommandStart, check: &v1::HealthCheck) {
        let Some(delay) = check.startup_delay_seconds else { return };
        let pause_min = if check.command.is_some() { INTERVAL_MIN } else { NETWORK_PAUSE_MIN };
        self.startup =
            Some(Startup { command_start, pause_min, due_ns: command_start.plus(delay) });
    }

    pub(super) fn end_startup(&mut self) {
        self.startup = None;
    }

    pub(crate) fn due_ns(&self) -> Option<u64> {
        self.next_run().map(|(due_ns, _)| due_ns)
    }

    fn next_run(&self) -> Option<(u64, Run)> {
        if self.phase != Phase::Waiting {
            return None;
        }
        Some(match &self.startup {
            Some(startup) if startup.due_ns < self.regular_ns => (startup.due_ns, Run::Startup),
            _ => (self.regular_ns, Run::Regular),
        })
    }

    /// Starts a run and returns its time limit. Returns `None` if no run is scheduled.
    pub(super) fn begin(&mut self) -> Option<Option<Duration>> {
        let (_, run) = self.next_run()?;
        self.phase = Phase::Running(run);
        Some(self.timeout)
    }

    /// Finishes a run, and schedules the next run. Returns `None` if the check was not running.
    pub(super) fn finish(&mut self, now: Now) -> Option<Run> {
        let Phase::Running(run) = self.phase else { return None };
        self.phase = Phase::Waiting;
        if run == Run::Regular {
            self.regular_ns = now.plus(self.interval);
        }
        if let Some(Startup { command_start, pause_min, due_ns }) = &mut self.startup {
            let pause = (command_start.age(now) / AGE_PER_PAUSE).max(*pause_min);
            *due_ns = now.plus(pause).max(*due_ns);
        }
        Some(run)
    }

    pub(super) fn stop(&mut self) {
        self.phase = Phase::Stopped;
    }
}
