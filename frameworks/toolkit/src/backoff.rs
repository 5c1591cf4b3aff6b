//! Exponential delays after failures.

use std::time::Duration;

use mezzo_types::Now;

/// The delays `initial`, `initial × factor`, `initial × factor²` and so on, up to `max`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BackoffPolicy {
    pub initial: Duration,
    pub factor: f64,
    pub max: Duration,
}

impl BackoffPolicy {
    pub(crate) fn delay_after(&self, previous: Option<Duration>) -> Duration {
        let Some(previous) = previous else { return self.initial.min(self.max) };
        let delay = Duration::try_from_secs_f64(previous.as_secs_f64() * self.factor);
        delay.map_or(self.max, |delay| delay.min(self.max))
    }
}

/// The launch delay of a set of instances.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backoff {
    delay: Option<Duration>,
    deadline_ns: u64,
}

impl Backoff {
    /// Records a failure, and starts the next delay. The sequence starts over if the previous delay
    /// ended more than `policy.max` ago.
    pub fn fail(&mut self, now: Now, policy: &BackoffPolicy) {
        let is_recent = now.since(self.deadline_ns) <= policy.max;
        let delay = policy.delay_after(if is_recent { self.delay } else { None });
        *self = Backoff { delay: Some(delay), deadline_ns: now.plus(delay) };
    }

    /// Forgets all failures.
    pub fn reset(&mut self) {
        *self = Backoff::default();
    }

    /// Returns the end of the latest delay in monotonic nanoseconds. It may be in the past.
    pub fn deadline(&self) -> Option<u64> {
        self.delay.is_some().then_some(self.deadline_ns)
    }

    /// Returns the time until the next launch is allowed.
    pub fn remaining(&self, now: Now) -> Duration {
        Duration::from_nanos(self.deadline_ns.saturating_sub(now.mono_ns))
    }
}
