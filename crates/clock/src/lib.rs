//! The clock from which a daemon reads the time for its core, and a timer for its loops.

mod timer;

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use mezzo_types::Now;

pub use self::timer::Timer;

/// Wall clock and monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Instant,
}

impl Clock {
    /// Creates a clock whose monotonic time counts from this call.
    pub fn start() -> Self {
        Clock { start: Instant::now() }
    }

    /// Reads both clocks.
    pub fn now(&self) -> Now {
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now {
            mono_ns: u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX),
            unix_ns: i64::try_from(unix.as_nanos()).unwrap_or(i64::MAX),
        }
    }

    /// Converts a monotonic reading to an instant for timers.
    pub fn instant(&self, mono_ns: u64) -> tokio::time::Instant {
        // This cannot overflow: a u64 holds 584 years in nanoseconds.
        tokio::time::Instant::from_std(self.start + Duration::from_nanos(mono_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn timers_work_after_years_of_uptime() {
        let clock = Clock::start();
        let latest = clock.instant(u64::MAX);
        assert_eq!(latest - clock.instant(0), Duration::from_nanos(u64::MAX));
        let timer = tokio::time::sleep_until(latest);
        tokio::time::timeout(Duration::ZERO, timer).await.expect_err("the timer is pending");
    }
}
