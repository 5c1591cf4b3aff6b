//! Counts of requests, errors and latencies.

use std::array;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use http::StatusCode;
use tokio::time::Instant;

use crate::concurrency::Gauge;

/// Inclusive upper bounds of the buckets in [`Statistics::latency`].
pub const LATENCY_BOUNDS: [Duration; 14] = {
    let ms = Duration::from_millis;
    [
        ms(1),
        ms(2),
        ms(5),
        ms(10),
        ms(25),
        ms(50),
        ms(100),
        ms(250),
        ms(500),
        ms(1000),
        ms(2500),
        ms(5000),
        ms(10_000),
        ms(60_000),
    ]
};

/// The traffic of a route since it was added. A connection of a TCP route counts as a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Number of requests that have started.
    pub requests: u64,
    /// Number of requests in progress.
    pub in_flight: u64,
    /// Number of responses by status class, from 1xx to 5xx.
    pub responses: [u64; 5],
    /// Number of requests that got a 5xx status or a truncated body, and of TCP connections that no
    /// backend accepted.
    pub errors: u64,
    /// Number of responses by the time until their headers; not cumulative. The last bucket has no
    /// upper bound.
    pub latency: [u64; LATENCY_BOUNDS.len() + 1],
    /// Sum of the times in `latency`.
    pub latency_sum: Duration,
}

impl Statistics {
    /// Subtracts an earlier reading of the same counters. `in_flight` keeps its current value.
    pub(crate) fn since(&self, earlier: &Statistics) -> Statistics {
        Statistics {
            requests: self.requests - earlier.requests,
            in_flight: self.in_flight,
            responses: array::from_fn(|class| self.responses[class] - earlier.responses[class]),
            errors: self.errors - earlier.errors,
            latency: array::from_fn(|bucket| self.latency[bucket] - earlier.latency[bucket]),
            latency_sum: self.latency_sum.saturating_sub(earlier.latency_sum),
        }
    }
}

/// The numbers of a router that belong to no route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Number of open client connections.
    pub connections: u64,
    /// Number of connections that were closed because their address had too many.
    pub refused_connections: u64,
    /// Number of idle connections that were closed to make room.
    pub evicted_connections: u64,
    /// Number of requests that were refused because their role, app or client had too many.
    pub refused_requests: u64,
    /// Number of requests that were ended to make room.
    pub evicted_requests: u64,
    /// Number of TLS handshakes that failed or timed out.
    pub failed_handshakes: u64,
    /// Number of requests that matched no route.
    pub unrouted_requests: u64,
}

/// The live form of [`Statistics`].
#[derive(Debug, Default)]
pub(crate) struct Counters {
    requests: AtomicU64,
    pub(crate) concurrency: Gauge,
    responses: [AtomicU64; 5],
    errors: AtomicU64,
    latency: [AtomicU64; LATENCY_BOUNDS.len() + 1],
    latency_sum_us: AtomicU64,
}

impl Counters {
    pub(crate) fn start_request(&self, now: Instant) {
        // In this order, a reader that sees the request also sees that it is in progress.
        self.concurrency.start(now);
        self.requests.fetch_add(1, SeqCst);
    }

    pub(crate) fn count_response(&self, status: StatusCode, latency: Duration) {
        // Clients treat a status above 599 as a server error (RFC 9110, section 15).
        let class = usize::from(status.as_u16() / 100).clamp(1, 5);
        self.responses[class - 1].fetch_add(1, Relaxed);
        self.latency[LATENCY_BOUNDS.partition_point(|bound| *bound < latency)]
            .fetch_add(1, Relaxed);
        self.latency_sum_us.fetch_add(latency.as_micros() as u64, Relaxed);
    }

    pub(crate) fn end_request(&self, now: Instant, has_failed: bool) {
        if has_failed {
            self.errors.fetch_add(1, Relaxed);
        }
        self.concurrency.end(now);
    }

    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(SeqCst)
    }

    pub(crate) fn read(&self) -> Statistics {
        let load = |counter: &AtomicU64| counter.load(Relaxed);
        Statistics {
            requests: self.requests(),
            in_flight: self.concurrency.in_flight(),
            responses: self.responses.each_ref().map(load),
            errors: load(&self.errors),
            latency: self.latency.each_ref().map(load),
            latency_sum: Duration::from_micros(load(&self.latency_sum_us)),
        }
    }
}
