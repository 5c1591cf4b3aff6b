//! [`Qos`]: finds out by experiment whether borrowers delay regular containers.
//!
//! A container's *delay* is the time that it waited for a CPU, divided by the time that it ran. A
//! high delay alone proves nothing, because processes outside Mezzo cause delays too. So the agent
//! throttles all borrowers for one interval, and evicts only if that repeatedly halves the delay.
//!
//! The throttle limits all borrowers together to 0.01 CPUs. If the CPU controller uses cgroup v1,
//! the agent freezes them instead. The victim is the busiest borrower.

use std::time::Duration;

use mezzo_types::{ContainerId, Now};

use super::Cause;

/// The delay of a container that ran for less time in an interval is mostly noise.
const ON_CPU_NS_MIN: u64 = 10_000_000;

/// Number of consecutive experiments that must blame the borrowers.
const CONFIRMATIONS: u32 = 2;

/// Pause after an experiment that did not blame the borrowers.
const PAUSE: Duration = Duration::from_secs(30);

/// The activity of a container between two samples.
#[derive(Debug)]
pub(super) struct Interval {
    pub(super) container: ContainerId,
    pub(super) is_revocable: bool,
    pub(super) on_cpu_ns: u64,
    pub(super) run_delay_ns: u64,
    /// True if the container hit its own CPU limit. The kernel counts that time as delay.
    pub(super) hit_limit: bool,
}

impl Interval {
    fn delay(&self) -> Option<f64> {
        let counts = !self.is_revocable && !self.hit_limit && self.on_cpu_ns >= ON_CPU_NS_MIN;
        counts.then(|| self.run_delay_ns as f64 / self.on_cpu_ns as f64)
    }
}

#[derive(Debug)]
pub(super) struct Qos {
    max_delay: Option<f64>,
    experiment: Option<Experiment>,
    confirmations: u32,
    paused_until_ns: u64,
}

/// The state just before the borrowers were throttled.
#[derive(Debug)]
struct Experiment {
    /// The regular container with the highest delay.
    delayed: ContainerId,
    delay: f64,
    busiest_borrower: ContainerId,
}

impl Qos {
    pub(super) fn new(max_delay: Option<f64>) -> Self {
        Qos { max_delay, experiment: None, confirmations: 0, paused_until_ns: 0 }
    }

    pub(super) fn is_throttling(&self) -> bool {
        self.experiment.is_some()
    }

    pub(super) fn needs_samples(&self, has_borrowers: bool) -> bool {
        self.is_throttling() || has_borrowers && self.max_delay.is_some()
    }

    /// Begins or ends an experiment. Returns the container to evict, if any.
    pub(super) fn observe(
        &mut self,
        now: Now,
        intervals: &[Interval],
    ) -> Option<(ContainerId, Cause)> {
        let confirmations = std::mem::take(&mut self.confirmations);
        let Some(Experiment { delayed, delay, busiest_borrower }) = self.experiment.take() else {
            self.experiment = Some(self.plan(now, intervals)?);
            self.confirmations = confirmations;
            return None;
        };

        let throttled = intervals
            .iter()
            .find(|interval| interval.container == delayed)
            .and_then(Interval::delay);
        let Some(throttled) = throttled.filter(|throttled| *throttled <= delay / 2.0) else {
            self.paused_until_ns = now.plus(PAUSE);
            return None;
        };

        if confirmations + 1 < CONFIRMATIONS {
            self.confirmations = confirmations + 1;
            return None;
        }
        let cause = Cause::Delay { delay, throttled, max: self.max_delay? };
        Some((busiest_borrower.parent().unwrap_or(busiest_borrower), cause))
    }

    fn plan(&self, now: Now, intervals: &[Interval]) -> Option<Experiment> {
        let delays = intervals.iter().filter_map(|interval| Some((interval, interval.delay()?)));
        let (delayed, delay) = delays.max_by(|a, b| a.1.total_cmp(&b.1))?;
        let borrowers = intervals
            .iter()
            .filter(|interval| interval.is_revocable && interval.on_cpu_ns >= ON_CPU_NS_MIN);
        let busiest = borrowers.max_by_key(|interval| interval.on_cpu_ns)?;

        let is_due = delay > self.max_delay? && now.reached(self.paused_until_ns);
        if !is_due {
            return None;
        }
        Some(Experiment {
            delayed: delayed.container.clone(),
            delay,
            busiest_borrower: busiest.container.clone(),
        })
    }
}
