//! Counts the streams that fail although the agent stays registered.

use std::time::Duration;

use mezzo_types::{Backoff, Pauses};

const PAUSES: Pauses = Pauses { first: Duration::from_millis(20), longest: Duration::from_secs(2) };
/// Number of consecutive failures that count as lasting. A change of leader ends the registration
/// after fewer failures.
const LASTING_COUNT: u64 = 8;
/// Lifetime from which a stream counts as having worked.
const WORKING_LIFETIME: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Failures {
    count: u64,
    backoff: Backoff,
}

impl Failures {
    pub(super) fn new(seed: [u64; 2]) -> Self {
        Self { count: 0, backoff: Backoff::new(PAUSES, seed) }
    }

    /// Counts a failed stream, and returns the pause before the next stream.
    pub(super) fn add(&mut self, lifetime: Duration) -> Duration {
        if lifetime >= WORKING_LIFETIME {
            self.count = 0;
            self.backoff.reset();
        }
        self.count += 1;
        self.backoff.next_delay()
    }

    pub(super) fn are_lasting(&self) -> bool {
        self.count >= LASTING_COUNT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_failures_are_lasting() {
        let mut failures = Failures::new([1, 2]);
        for _ in 0..LASTING_COUNT {
            assert!(!failures.are_lasting());
            failures.add(Duration::ZERO);
        }
        assert!(failures.are_lasting());
        assert!(failures.add(WORKING_LIFETIME) <= PAUSES.first);
        assert!(!failures.are_lasting());
    }
}
