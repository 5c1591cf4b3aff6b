//! Rate limits that allow bursts.

use std::num::NonZeroU64;
use std::time::Duration;

/// The settings of a [`TokenBucket`]. They are separate from the bucket, because all tenants have
/// the same settings.
#[derive(Debug, Clone, Copy)]
pub struct Rate {
    /// Number of tokens that are added per second.
    pub per_second: NonZeroU64,
    /// Number of tokens in a full bucket.
    pub burst: u64,
}

impl Rate {
    fn refill_ns(self, tokens: u64) -> u128 {
        u128::from(tokens) * 1_000_000_000 / u128::from(self.per_second.get())
    }
}

/// The state of one tenant's rate limit. The default bucket is full. Times are monotonic
/// nanoseconds.
#[derive(Debug, Default)]
pub struct TokenBucket {
    full_at_ns: u64,
}

impl TokenBucket {
    /// Takes `tokens` if the bucket has that many. Otherwise returns false.
    pub fn try_take(&mut self, now_ns: u64, rate: Rate, tokens: u64) -> bool {
        let full_at_ns = u128::from(self.full_at_ns.max(now_ns)) + rate.refill_ns(tokens);
        let fits = full_at_ns <= u128::from(now_ns) + rate.refill_ns(rate.burst);
        if fits {
            self.take(now_ns, rate, tokens);
        }
        fits
    }

    /// Takes `tokens` even if the bucket has fewer, for work whose cost is known only afterwards.
    pub fn take(&mut self, now_ns: u64, rate: Rate, tokens: u64) {
        let full_at_ns = u128::from(self.full_at_ns.max(now_ns)) + rate.refill_ns(tokens);
        self.full_at_ns = full_at_ns.try_into().unwrap_or(u64::MAX);
    }

    /// Returns the time until the refill has made up for the tokens that [`take`](Self::take) has
    /// overdrawn.
    pub fn debt(&self, now_ns: u64, rate: Rate) -> Duration {
        let burst_ns = rate.refill_ns(rate.burst).try_into().unwrap_or(u64::MAX);
        Duration::from_nanos(self.full_at_ns.saturating_sub(now_ns).saturating_sub(burst_ns))
    }

    /// Returns whether the bucket is full, so that the caller may forget it.
    pub fn is_full(&self, now_ns: u64) -> bool {
        self.full_at_ns <= now_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refills_at_the_rate_but_never_beyond_the_burst() {
        let rate = Rate { per_second: NonZeroU64::new(10).unwrap(), burst: 5 };
        let mut bucket = TokenBucket::default();
        let take_all = |now_ms: u64| {
            let mut taken = 0;
            for _ in 0..9 {
                if bucket.try_take(now_ms * 1_000_000, rate, 1) {
                    taken += 1;
                }
            }
            taken
        };

        assert_eq!([0, 99, 100, 350, 9_000].map(take_all), [5, 0, 1, 2, 5]);
        assert!(!bucket.is_full(9_499_999_999) && bucket.is_full(9_500_000_000));
    }

    #[test]
    fn overdraft_is_repaid_at_the_rate() {
        let rate = Rate { per_second: NonZeroU64::new(10).unwrap(), burst: 5 };
        let mut bucket = TokenBucket::default();
        bucket.take(0, rate, 25);

        let debt_ms = |now_ms: u64| bucket.debt(now_ms * 1_000_000, rate).as_millis();
        assert_eq!([0, 1_500, 9_000].map(debt_ms), [2_000, 500, 0]);
    }
}
