//! Measures the mean number of requests in progress. Sampling the current number would miss short
//! requests.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use tokio::time::Instant;

/// Number of low bits of [`Gauge::state`] that count the requests in progress.
const COUNT_BITS: u32 = 24;

/// The number of requests in progress, and its integral over time.
#[derive(Debug)]
pub(crate) struct Gauge {
    epoch: Instant,
    /// The high bits hold the sum of all end times minus the sum of all start times, in
    /// microseconds, and wrap around. One word keeps that sum consistent with the count, without a
    /// lock that all threads would contend for.
    state: AtomicU64,
}

/// The total duration of all requests until some moment. Only differences have a meaning.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestTime(u64);

impl Default for Gauge {
    fn default() -> Self {
        Gauge { epoch: Instant::now(), state: AtomicU64::new(0) }
    }
}

impl Gauge {
    pub(crate) fn start(&self, now: Instant) {
        self.state.fetch_sub(self.end_operand(now), SeqCst);
    }

    pub(crate) fn end(&self, now: Instant) {
        self.state.fetch_add(self.end_operand(now), SeqCst);
    }

    pub(crate) fn in_flight(&self) -> u64 {
        count_of(self.state.load(SeqCst))
    }

    /// Counts the requests in progress as if they ended now.
    pub(crate) fn request_time(&self, now: Instant) -> RequestTime {
        let state = self.state.load(SeqCst);
        RequestTime(state.wrapping_add(self.end_operand(now).wrapping_mul(count_of(state))))
    }

    /// Returns the number that adds `now` to the sum and subtracts 1 from the count.
    fn end_operand(&self, now: Instant) -> u64 {
        (((now - self.epoch).as_micros() as u64) << COUNT_BITS).wrapping_sub(1)
    }
}

impl RequestTime {
    pub(crate) fn since(self, earlier: RequestTime) -> Duration {
        // The difference is negative if a thread was interrupted between reading the clock and
        // ending its request.
        let micros = self.0.wrapping_sub(earlier.0).cast_signed() >> COUNT_BITS;
        Duration::from_micros(micros.try_into().unwrap_or(0))
    }
}

fn count_of(state: u64) -> u64 {
    state % (1 << COUNT_BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_ended_and_open_requests_also_when_the_time_wraps() {
        for age in [0, (1 << (64 - COUNT_BITS)) - 25] {
            let gauge = Gauge::default();
            let at = |micros: u64| gauge.epoch + Duration::from_micros(age + micros);

            gauge.start(at(0));
            gauge.start(at(20));
            gauge.end(at(30));
            let first = gauge.request_time(at(100));
            assert_eq!(first.since(RequestTime::default()).as_micros(), 110);
            assert_eq!(gauge.request_time(at(150)).since(first).as_micros(), 50);
            assert_eq!(gauge.in_flight(), 1);

            gauge.end(at(99));
            assert_eq!(gauge.request_time(at(150)).since(first), Duration::ZERO);
        }
    }
}
