//! Measures launch latency, from the event loop receiving the request until it learns that the
//! command was executed.

use std::collections::HashMap;
use std::time::Instant;

use mezzo_telemetry::Timer;
use mezzo_types::ContainerId;

/// Measures how long container launches take. `start_times` has one entry per launch in progress,
/// so it cannot grow beyond the number of tasks.
#[derive(Debug)]
pub(crate) struct LaunchTimes {
    timer: Timer,
    start_times: HashMap<ContainerId, Instant>,
}

impl LaunchTimes {
    pub(crate) fn new(timer: Timer) -> Self {
        LaunchTimes { timer, start_times: HashMap::new() }
    }

    /// Starts timing a launch whose request arrived at `received_at`.
    pub(crate) fn received_at(&mut self, container: ContainerId, begin: Instant) {
        self.start_times.insert(container, begin);
    }

    /// Records the launch time, now that the container's command runs.
    pub(crate) fn executed(&mut self, container: &ContainerId) {
        if let Some(received_at) = self.start_times.remove(container) {
            self.timer.observe(received_at.elapsed());
        }
    }

    /// Discards the timing of a launch that failed or was cancelled.
    pub(crate) fn forget(&mut self, container: &ContainerId) {
        self.start_times.remove(container);
    }
}

#[cfg(test)]
mod tests {
    use mezzo_telemetry::Metrics;

    use super::*;

    #[test]
    fn times_only_successful_launches_once() {
        let metrics = Metrics::new();
        let mut times = LaunchTimes::new(metrics.timer("launch_ms"));
        let [one, two] = ["one", "two"].map(ContainerId::from);
        times.received_at(one.clone(), Instant::now());
        times.received_at(two.clone(), Instant::now());
        times.forget(&two);
        for container in [&one, &one, &two] {
            times.executed(container);
        }
        assert_eq!(metrics.snapshot()["launch_ms/count"], 1.0);
        assert!(times.start_times.is_empty());
    }
}
