//! The clock that supplies the time to the core.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use mezzo_types::Now;

/// Wall-clock time, and monotonic time since the process started.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    start: Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { start: Instant::now() }
    }

    pub(crate) fn now(&self) -> Now {
        Now {
            mono_ns: u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX),
            unix_ns: SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .ok()
                .and_then(|d| i64::try_from(d.as_nanos()).ok())
                .unwrap_or(0),
        }
    }

    /// Converts a monotonic reading to a Tokio instant.
    pub(crate) fn instant(&self, mono_ns: u64) -> tokio::time::Instant {
        // This cannot overflow: a u64 holds 584 years in nanoseconds.
        tokio::time::Instant::from_std(self.start + Duration::from_nanos(mono_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn timers_work_after_years_of_uptime() {
        let clock = Clock { start: Instant::now() };
        let latest = clock.instant(u64::MAX);
        assert_eq!(latest - clock.instant(0), Duration::from_nanos(u64::MAX));
        let timer = tokio::time::sleep_until(latest);
        tokio::time::timeout(Duration::ZERO, timer).await.expect_err("the timer is pending");
    }
}
