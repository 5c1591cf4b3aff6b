//! The only place that reads a clock.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use mezzo_types::Now;

/// Wall clock and monotonic clock. Monotonic time counts from the start of the fleet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Clock { start: Instant::now() }
    }

    pub(crate) fn now(&self) -> Now {
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now {
            mono_ns: u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX),
            unix_ns: i64::try_from(unix.as_nanos()).unwrap_or(i64::MAX),
        }
    }

    /// Converts a monotonic reading to an instant for timers.
    pub(crate) fn instant(&self, mono_ns: u64) -> tokio::time::Instant {
        // This cannot overflow: a u64 holds 584 years in nanoseconds.
        tokio::time::Instant::from_std(self.start + Duration::from_nanos(mono_ns))
    }
}
