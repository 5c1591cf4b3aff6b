//! Limits the rate at which each top-level role sends to the sink.
//!
//! The size of a chunk is known only after its encoding. A role therefore pays afterwards, and
//! waits before its next read. Its output stays in the files meanwhile, and takes no memory.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use mezzo_clock::Clock;
use mezzo_limits::{Rate, TokenBucket};
use mezzo_permits::Permits;
use mezzo_telemetry::{Counter, Labels, Metrics};
use mezzo_types::top_level_role;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::sleep;

use super::follower::TURNS_PER_ROLE;

/// Seconds of its rate that a quiet role may send at once, such as the output of a starting server.
const BURST_SECONDS: u64 = 10;

#[derive(Debug)]
pub(super) struct Throttle {
    rate: Rate,
    clock: Clock,
    /// Queues the streams of a role, and limits the chunks by which the role can overdraw its rate.
    turns: Permits<String>,
    /// The top-level roles that have sent recently.
    roles: Mutex<BTreeMap<String, Usage>>,
    delayed_chunks: Counter,
}

#[derive(Debug, Default)]
struct Usage {
    bucket: TokenBucket,
    /// True if the role has had to wait since its bucket was last full.
    has_waited: bool,
}

impl Throttle {
    /// Creates a throttle, and registers its metrics.
    pub(super) fn new(bytes_per_second: NonZeroU64, metrics: &Metrics) -> Arc<Throttle> {
        let burst = bytes_per_second.get().saturating_mul(BURST_SECONDS);
        let throttle = Arc::new(Throttle {
            rate: Rate { per_second: bytes_per_second, burst },
            clock: Clock::start(),
            turns: Permits::new(TURNS_PER_ROLE),
            roles: Mutex::default(),
            delayed_chunks: metrics.counter("slave/log_sink_throttled_chunks"),
        });

        let source = Arc::clone(&throttle);
        metrics.family_source(move |families| {
            for role in source.throttled_roles() {
                families.gauge("log_sink_throttled", &Labels::new([("role", role.as_str())]), 1.0);
            }
        });
        throttle
    }

    /// Waits until `role` may read another chunk. Keep the permit until the chunk is
    /// [charged](Self::charge).
    pub(super) async fn admit(&self, role: &str) -> OwnedSemaphorePermit {
        let role = top_level_role(role);
        let turn = self.turns.acquire(role.to_owned(), 1).await;
        if let Some(delay) = self.impose_delay(role) {
            sleep(delay).await;
        }
        turn
    }

    /// Counts `bytes` of encoded messages against the rate of `role`.
    pub(super) fn charge(&self, role: &str, bytes: usize) {
        let now_ns = self.clock.now().mono_ns;
        let mut roles = self.roles.lock();
        roles.retain(|_, usage| !usage.bucket.is_full(now_ns));

        let usage = roles.entry(top_level_role(role).to_owned()).or_default();
        usage.bucket.take(now_ns, self.rate, bytes as u64);
    }

    /// Returns the time for which a top-level role must wait, and reports the wait.
    fn impose_delay(&self, role: &str) -> Option<Duration> {
        let mut roles = self.roles.lock();
        let usage = roles.get_mut(role)?;
        let delay = usage.bucket.debt(self.clock.now().mono_ns, self.rate);
        if delay.is_zero() {
            return None;
        }

        self.delayed_chunks.inc();
        if !usage.has_waited {
            usage.has_waited = true;
            tracing::warn!(
                role,
                bytes_per_second = self.rate.per_second.get(),
                "throttling the logs of a role; reduce its output, or raise --log-sink-rate"
            );
        }
        Some(delay)
    }

    fn throttled_roles(&self) -> Vec<String> {
        let now_ns = self.clock.now().mono_ns;
        let roles = self.roles.lock();
        let throttled =
            roles.iter().filter(|(_, usage)| usage.has_waited && !usage.bucket.is_full(now_ns));
        throttled.map(|(role, _)| role.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn excess_delays_all_subroles_and_no_other_role() {
        let throttle = Throttle::new(NonZeroU64::new(100).unwrap(), &Metrics::default());
        throttle.charge("shop/web", 1_000_000);
        throttle.charge("bank", 1_000);

        assert!(throttle.admit("shop/invented").now_or_never().is_none());
        assert!(throttle.admit("bank").now_or_never().is_some());
        assert_eq!(throttle.throttled_roles(), ["shop"]);
    }
}
