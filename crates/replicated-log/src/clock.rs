//! Converts elapsed time to raft ticks.

use std::time::{Duration, Instant};

/// Converts elapsed time to ticks of a fixed length.
#[derive(Debug)]
pub(crate) struct Clock {
    tick: Duration,
    /// The time of the last counted tick.
    last: Instant,
}

impl Clock {
    pub fn new(tick: Duration) -> Self {
        Self { tick: tick.max(Duration::from_micros(100)), last: Instant::now() }
    }

    /// Returns the number of ticks since the last call, at most `limit`. Excess ticks are dropped,
    /// so that this node does not mistake a stall of its own thread for unresponsive peers.
    pub fn take_ticks(&mut self, limit: usize) -> usize {
        let now = Instant::now();
        let elapsed_ticks =
            now.saturating_duration_since(self.last).as_nanos() / self.tick.as_nanos();
        if elapsed_ticks > limit.max(1) as u128 {
            self.last = now;
            return limit.max(1);
        }
        self.last += self.tick * elapsed_ticks as u32;
        elapsed_ticks as usize
    }

    pub fn time_until(&self, ticks: usize) -> Duration {
        let due = self.last + self.tick * ticks as u32;
        due.saturating_duration_since(Instant::now())
    }
}
