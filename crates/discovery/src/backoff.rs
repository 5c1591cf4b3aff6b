//! Capped exponential backoff with jitter, so that the clients of a failed master do not all retry at once.

use std::time::Duration;

use mezzo_types::IdSource;

/// The initial and maximum backoff delays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pauses {
    pub first: Duration,
    pub longest: Duration,
}

/// Backoff state. Deterministic: the jitter comes from a seed.
#[derive(Debug, Clone)]
pub(crate) struct Backoff {
    pauses: Pauses,
    next: Duration,
    random: IdSource,
}

impl Backoff {
    pub fn new(pauses: Pauses, seed: [u64; 2]) -> Self {
        Backoff { pauses, next: pauses.first, random: IdSource::new(seed) }
    }

    /// Returns the next delay, randomly reduced by up to half.
    pub fn next_delay(&mut self) -> Duration {
        let pause = self.next;
        self.next = pause.saturating_mul(2).min(self.pauses.longest);
        let half = u64::try_from(pause.as_nanos() / 2).unwrap_or(u64::MAX);
        pause.saturating_sub(Duration::from_nanos(self.random_below(half)))
    }

    pub fn reset(&mut self) {
        self.next = self.pauses.first;
    }

    /// Returns a random number in `0..limit`, or 0 if `limit` is 0.
    pub fn random_below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_maximum_with_jitter() {
        let ms = Duration::from_millis;
        let mut backoff = Backoff::new(Pauses { first: ms(4), longest: ms(14) }, [1, 2]);
        for max_delay in [4, 8, 14, 14].map(ms) {
            let pause = backoff.next_delay();
            assert!(pause <= max_delay && pause >= max_delay / 2, "{pause:?} of {max_delay:?}");
        }
        backoff.reset();
        assert!(backoff.next_delay() <= ms(4));
    }

    #[test]
    fn zero_delay_stays_zero() {
        let zero_pauses = Pauses { first: Duration::ZERO, longest: Duration::ZERO };
        assert_eq!(Backoff::new(zero_pauses, [0, 0]).next_delay(), Duration::ZERO);
    }
}
