//! The recent traffic of a route. Only reports change it, so an idle route causes no work.

use std::collections::VecDeque;
use std::time::Duration;

use mezzo_apps_model::routing::{TrafficHistory, TrafficSample};
use mezzo_router_protocol::{Counts, LATENCY_BOUNDS_MS, LatencyCounts, RouteTraffic, Traffic};

const INTERVAL_SECS: u64 = 10;
/// Number of complete intervals that are kept: 15 minutes. Longer histories belong in Prometheus.
const INTERVALS_MAX: u64 = 90;

/// The intervals that had traffic, with their numbers, oldest first. All routes count `elapsed`
/// from the same time.
#[derive(Default)]
pub(super) struct RouteHistory(VecDeque<(u64, Interval)>);

#[derive(Clone, Copy, Default)]
struct Interval {
    traffic: Traffic,
    latencies: LatencyCounts,
}

impl RouteHistory {
    pub(super) fn record(&mut self, elapsed: Duration, change: &RouteTraffic) {
        let current = elapsed.as_secs() / INTERVAL_SECS;
        let mut added = Interval { traffic: change.traffic, latencies: change.latencies };
        if added.responses() == 0.0 {
            // Times without a counted response would inflate the mean.
            added.traffic.latency_micros = 0;
        }

        match self.0.back_mut() {
            Some((number, interval)) if *number == current => interval.merge(&added),
            _ => {
                self.0.retain(|(number, _)| number + INTERVALS_MAX >= current);
                self.0.push_back((current, added));
            }
        }
    }

    /// Returns the traffic of the current and the previous interval.
    pub(super) fn latest(&self, elapsed: Duration) -> Counts {
        let current = elapsed.as_secs() / INTERVAL_SECS;
        let latest = self.0.iter().rev().take_while(|(number, _)| number + 1 >= current);
        let traffic = latest.map(|(_, interval)| interval.traffic);
        traffic.map(|Traffic { requests, errors, .. }| Counts { requests, errors }).sum()
    }

    /// Adds up the complete intervals of several routes.
    pub(super) fn sum<'a>(
        elapsed: Duration,
        routes: impl IntoIterator<Item = &'a RouteHistory>,
    ) -> TrafficHistory {
        let current = elapsed.as_secs() / INTERVAL_SECS;
        let first = current.saturating_sub(INTERVALS_MAX);

        let mut sums = vec![Interval::default(); (current - first) as usize];
        for (number, interval) in routes.into_iter().flat_map(|route| &route.0) {
            if (first..current).contains(number) {
                sums[(number - first) as usize].merge(interval);
            }
        }

        TrafficHistory {
            interval_seconds: INTERVAL_SECS,
            samples: sums.iter().map(Interval::sample).collect(),
        }
    }
}

impl Interval {
    fn merge(&mut self, other: &Interval) {
        self.traffic.merge(other.traffic);
        for (sum, count) in self.latencies.iter_mut().zip(other.latencies) {
            *sum = sum.saturating_add(count);
        }
    }

    fn responses(&self) -> f64 {
        self.latencies.into_iter().map(f64::from).sum()
    }

    fn sample(&self) -> TrafficSample {
        let Traffic { requests, errors, latency_micros } = self.traffic;
        let responses = self.responses();
        TrafficSample {
            requests,
            errors,
            mean_ms: (responses > 0.0).then(|| latency_micros as f64 / 1000.0 / responses),
            p95_ms: (responses > 0.0).then(|| self.latency_ms_at(0.95 * responses)),
        }
    }

    /// Estimates the latency of the response with a positive `rank`, assuming an even spread within
    /// its bucket.
    fn latency_ms_at(&self, mut rank: f64) -> f64 {
        let mut lower = 0.0;
        for (upper, count) in
            LATENCY_BOUNDS_MS.map(f64::from).into_iter().zip(self.latencies.map(f64::from))
        {
            if rank <= count {
                return lower + (upper - lower) * rank / count;
            }
            rank -= count;
            lower = upper;
        }
        lower
    }
}

#[cfg(test)]
mod tests {
    use mezzo_apps_model::RouteKey;

    use super::*;

    fn responses(count: u32, latency_ms: u32) -> RouteTraffic {
        let mut latencies = LatencyCounts::default();
        latencies[LATENCY_BOUNDS_MS.partition_point(|bound| *bound < latency_ms)] = count;
        let latency_micros = u64::from(count * latency_ms) * 1000;
        let traffic = Traffic { requests: count.into(), errors: 0, latency_micros };
        RouteTraffic { route: RouteKey::Tcp { port: 1 }, traffic, concurrency: 0.0, latencies }
    }

    fn after(intervals: u64) -> Duration {
        Duration::from_secs(intervals * INTERVAL_SECS)
    }

    #[test]
    fn sums_routes_and_omits_the_open_interval() {
        let mut routes = [RouteHistory::default(), RouteHistory::default()];
        routes[0].record(after(0), &responses(90, 1));
        routes[1].record(after(0), &responses(10, 91));
        let without_responses =
            RouteTraffic { latencies: LatencyCounts::default(), ..responses(5, 900) };
        routes[1].record(after(0), &without_responses);
        routes[1].record(after(2), &responses(1, 1));
        let busy =
            TrafficSample { requests: 105, errors: 0, mean_ms: Some(10.0), p95_ms: Some(75.0) };
        assert_eq!(RouteHistory::sum(after(2), &routes).samples, [busy, TrafficSample::default()]);
    }

    #[test]
    fn old_traffic_expires_with_and_without_new_reports() {
        let mut route = RouteHistory::default();
        route.record(after(0), &responses(1, 100_000));
        let oldest = |intervals| RouteHistory::sum(after(intervals), [&route]).samples[0].p95_ms;
        assert_eq!([INTERVALS_MAX, INTERVALS_MAX + 1].map(oldest), [Some(60_000.0), None]);
        route.record(after(INTERVALS_MAX + 1), &responses(1, 1));
        assert_eq!(route.0.len(), 1);
    }
}
