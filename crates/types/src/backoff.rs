//! Capped exponential backoff with jitter, so that the clients of a failed master do not all retry
//! at once.

use std::time::Duration;

use crate::IdSource;

/// The initial and maximum backoff delays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pauses {
    pub first: Duration,
    pub longest: Duration,
}

/// Backoff state. Deterministic: the jitter comes from a seed.
#[derive(Debug, Clone)]
pub struct Backoff {
    pauses: Pauses,
    next: Duration,
    random: Option<IdSource>,
}

impl Backoff {
    /// Creates a backoff with jitter.
    pub fn new(pauses: Pauses, seed: [u64; 2]) -> Self {
        Backoff { pauses, next: pauses.first, random: Some(IdSource::new(seed)) }
    }

    /// Creates a backoff with exact delays, for the only client of a server.
    pub fn without_jitter(pauses: Pauses) -> Self {
        Backoff { pauses, next: pauses.first, random: None }
    }

    /// Returns the next delay. Jitter reduces it by up to half.
    pub fn next_delay(&mut self) -> Duration {
        let pause = self.next;
        self.next = pause.saturating_mul(2).min(self.pauses.longest);
        let half = u64::try_from(pause.as_nanos() / 2).unwrap_or(u64::MAX);
        pause.saturating_sub(Duration::from_nanos(self.random_below(half)))
    }

    /// Starts again with the first delay.
    pub fn reset(&mut self) {
        self.next = self.pauses.first;
    }

    /// Returns a random number in `0..limit`, or 0 if `limit` is 0 or the backoff has no jitter.
    pub fn random_below(&mut self, limit: u64) -> u64 {
        self.random.as_mut().map_or(0, IdSource::next_u64) % limit.max(1)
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
    fn delays_are_exact_without_jitter() {
        let ms = Duration::from_millis;
        let mut backoff = Backoff::without_jitter(Pauses { first: ms(4), longest: ms(14) });
        assert_eq!([(); 4].map(|()| backoff.next_delay()), [4, 8, 14, 14].map(ms));
    }

    #[test]
    fn zero_delay_stays_zero() {
        let zero_pauses = Pauses { first: Duration::ZERO, longest: Duration::ZERO };
        assert_eq!(Backoff::new(zero_pauses, [0, 0]).next_delay(), Duration::ZERO);
    }
}
