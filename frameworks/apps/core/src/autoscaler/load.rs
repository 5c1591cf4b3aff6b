//! The number of instances that one metric asks for.
//!
//! The load is the mean over the ready instances. With the run-queue delay, each step down removes
//! a tenth of the instances, while the delay is below half of the target.

use std::fmt;

use mezzo_apps_model::LoadMetric;

use crate::words::counted;

/// Number of instances that a step may add to a small app. A larger app may double. Only working
/// instances count, so an app that cannot start its instances does not climb to its maximum.
const STEP_MIN: u32 = 4;
/// Share of one instance's target that is ignored, so that a rounding error starts no instance.
const TOLERANCE: f64 = 0.01;

/// A measurement of one metric.
pub(super) struct Load {
    pub metric: LoadMetric,
    pub target: f64,
    /// Sum over the measured instances. Unlike a mean, the sum stays the same while new instances
    /// start.
    pub total: f64,
    pub measured: u32,
    /// False if an instance or a router is missing from `total`.
    pub is_complete: bool,
}

impl Load {
    /// Returns the number of instances for an app that now has `count`. Incomplete data can only
    /// raise that number.
    pub fn proposal(&self, count: u32) -> u32 {
        if self.measured == 0 {
            return count;
        }

        let needed = (self.total / self.target - TOLERANCE).ceil() as u32;
        if needed >= count || !self.is_complete {
            return needed.min(self.measured + self.measured.max(STEP_MIN)).max(count);
        }

        match self.metric {
            // Saturated instances cannot show the load of the instances that are not ready.
            _ if self.mean() > self.target => count,
            LoadMetric::Cpu | LoadMetric::Concurrency => needed,
            LoadMetric::RunQueueDelay if self.mean() > self.target / 2.0 => count,
            // The delay stays near zero until the CPUs are full, so it does not tell how many
            // instances could stop.
            LoadMetric::RunQueueDelay => count - count.div_ceil(10),
        }
    }

    fn mean(&self) -> f64 {
        self.total / f64::from(self.measured)
    }
}

impl fmt::Display for Load {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Load { metric, target, measured, is_complete, .. } = *self;
        if measured == 0 {
            let cause = match metric {
                _ if is_complete => "no instance is ready",
                LoadMetric::Cpu => "no agent with cgroups has reported it yet",
                LoadMetric::Concurrency => "no router has reported it yet",
                LoadMetric::RunQueueDelay => "no agent with eBPF has reported it yet",
            };
            return write!(formatter, "{metric} is unknown, because {cause}");
        }

        let mean = (self.mean() * 10.0).round() / 10.0;
        let unit = metric.unit();
        let instances = counted(measured, "instance");
        write!(formatter, "{metric} averages {mean}{unit} on {instances} (target {target}{unit})")?;
        if !is_complete {
            let sources = if metric == LoadMetric::Concurrency { "routers" } else { "instances" };
            write!(formatter, ", without data from some {sources}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use LoadMetric::{Cpu, RunQueueDelay};

    #[test]
    fn proposal_for_ten_instances_follows_the_measured_load() {
        for (case, metric, total, measured, routed, expected) in [
            ("at the target", Cpu, 500.001, 10, 10, 10),
            ("above the target", Cpu, 610.0, 10, 10, 13),
            ("at most double", Cpu, f64::INFINITY, 10, 10, 20),
            ("instances are starting", Cpu, 500.0, 5, 5, 10),
            ("instances cannot start", Cpu, 9000.0, 5, 5, 10),
            ("saturated survivors", Cpu, 200.0, 2, 2, 10),
            ("below the target", Cpu, 110.0, 10, 10, 3),
            ("low and incomplete", Cpu, 110.0, 9, 10, 10),
            ("high and incomplete", Cpu, 610.0, 9, 10, 13),
            ("no ready instance", Cpu, 0.0, 0, 0, 10),
            ("some delay", RunQueueDelay, 300.0, 10, 10, 10),
            ("no delay", RunQueueDelay, 0.0, 10, 10, 9),
        ] {
            let load =
                Load { metric, target: 50.0, total, measured, is_complete: measured == routed };
            assert_eq!(load.proposal(10), expected, "{case}");
        }
    }
}
