//! Duration metrics.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// Number of recent durations used for the statistics.
const WINDOW: usize = 1000;

/// The percentiles that Mesos reports, with their name suffixes.
const PERCENTILES: [(&str, f64); 6] =
    [("p50", 0.5), ("p90", 0.9), ("p95", 0.95), ("p99", 0.99), ("p999", 0.999), ("p9999", 0.9999)];

/// Records the durations of one kind of work. The JSON snapshot shows statistics of the latest
/// thousand durations, in milliseconds, as Mesos does. Prometheus gets a histogram of all
/// durations, in seconds.
#[derive(Clone, Debug)]
pub struct Timer {
    latest: Arc<Mutex<VecDeque<f64>>>,
    pub(crate) histogram: Histogram,
}

/// A running measurement. Dropping it records the elapsed time.
#[derive(Debug)]
pub struct Timing<'a> {
    timer: &'a Timer,
    since: Instant,
}

impl Timer {
    /// Creates a timer that is in no registry yet. `Metrics::register_timer` registers it for
    /// export.
    pub fn new() -> Timer {
        // The buckets double from 0.1 ms to 1.6 s, and then grow by a factor of four up to 105 s.
        let buckets =
            exponential_buckets(0.0001, 2.0, 15).chain(exponential_buckets(6.5536, 4.0, 3));
        Timer { latest: Arc::default(), histogram: Histogram::new(buckets) }
    }

    pub fn observe(&self, duration: Duration) {
        self.histogram.observe(duration.as_secs_f64());
        let mut latest = self.latest.lock();
        if latest.len() == WINDOW {
            latest.pop_front();
        }
        latest.push_back(duration.as_secs_f64() * 1000.0);
    }

    /// Measures until the returned guard is dropped.
    pub fn start(&self) -> Timing<'_> {
        Timing { timer: self, since: Instant::now() }
    }

    /// Returns the statistics in milliseconds, named as in Mesos: `<name>` for the latest duration,
    /// then `<name>/count`, `<name>/min` and so on. If no duration was recorded, returns only the
    /// count.
    pub(crate) fn statistics(&self, name: &str) -> Vec<(String, f64)> {
        let latest = self.latest.lock();
        let Some(&last) = latest.back() else {
            return vec![(format!("{name}/count"), 0.0)];
        };
        let mut sorted: Vec<f64> = latest.iter().copied().collect();
        drop(latest);

        sorted.sort_unstable_by(f64::total_cmp);
        let mut statistics = vec![
            (name.to_owned(), last),
            (format!("{name}/count"), sorted.len() as f64),
            (format!("{name}/min"), sorted[0]),
            (format!("{name}/max"), sorted[sorted.len() - 1]),
        ];
        for (suffix, quantile) in PERCENTILES {
            statistics.push((format!("{name}/{suffix}"), percentile(&sorted, quantile)));
        }
        statistics
    }
}

impl Default for Timer {
    fn default() -> Self {
        Timer::new()
    }
}

impl Drop for Timing<'_> {
    fn drop(&mut self) {
        self.timer.observe(self.since.elapsed());
    }
}

/// Returns a percentile, interpolated between the two nearest values as in Mesos.
fn percentile(sorted: &[f64], quantile: f64) -> f64 {
    let rank = quantile * (sorted.len() - 1) as f64;
    let below = rank as usize;
    let above = (below + 1).min(sorted.len() - 1);
    sorted[below] + (rank - below as f64) * (sorted[above] - sorted[below])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statistics_cover_latest_durations() {
        let timer = Timer::new();
        assert_eq!(timer.statistics("x_ms"), [("x_ms/count".to_owned(), 0.0)]);

        // The statistics cover only the latest 1000 durations, so the 100 huge durations at the
        // start must not show up.
        for ms in (0..100).map(|_| 1_000_000).chain(0..=999) {
            timer.observe(Duration::from_millis(ms));
        }
        let statistics = timer.statistics("x_ms");
        let get = |name: &str| statistics.iter().find(|(key, _)| key == name).unwrap().1;
        assert_eq!(get("x_ms"), 999.0);
        assert_eq!(get("x_ms/count"), 1000.0);
        assert_eq!(get("x_ms/min"), 0.0);
        assert_eq!(get("x_ms/max"), 999.0);
        assert!((get("x_ms/p50") - 499.5).abs() < 1e-9);
        assert!((get("x_ms/p99") - 989.01).abs() < 1e-9);
        assert_eq!(statistics.len(), 10);
    }

    #[test]
    fn dropping_a_timing_records_its_duration() {
        let timer = Timer::new();
        drop(timer.start());
        assert_eq!(timer.latest.lock().len(), 1);
    }
}
