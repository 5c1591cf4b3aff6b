//! The settings with which an app's number of instances follows its load.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{App, Seconds};

const DEFAULT_IDLE_AFTER: Seconds = Seconds::new(600);
const DEFAULT_SCALE_DOWN_AFTER: Seconds = Seconds::new(300);

/// The key `mezzo.autoscale`. The app's `instances` is then only the number to start with, or 0 to
/// stop the app.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Autoscale {
    /// With 0, the app sleeps while it gets no routed requests.
    pub min: u32,
    pub max: u32,
    #[serde(default, skip_serializing_if = "AutoscaleTarget::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub target: AutoscaleTarget,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_after: Option<Seconds>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scale_down_after: Option<Seconds>,
}

impl Autoscale {
    /// Returns the time without an open request after which the app falls asleep, or `None` if the
    /// app never sleeps.
    pub fn idle_time(&self) -> Option<Duration> {
        (self.min == 0).then(|| self.idle_after.unwrap_or(DEFAULT_IDLE_AFTER).0)
    }

    /// Returns the time for which an instance must be unneeded before it stops.
    pub fn scale_down_delay(&self) -> Duration {
        self.scale_down_after.unwrap_or(DEFAULT_SCALE_DOWN_AFTER).0
    }

    /// Returns the nearest number of instances that the app may have while it is awake.
    pub fn bounded(&self, count: u32) -> u32 {
        count.min(self.max).max(self.min).max(1)
    }

    /// Returns whether the decisions depend on the routers' reports.
    pub fn needs_requests(&self) -> bool {
        self.min == 0 || self.target.concurrency.is_some()
    }

    /// Returns whether the decisions depend on the agents' statistics.
    pub fn needs_usage(&self) -> bool {
        self.target.cpu.is_some() || self.target.run_queue_delay.is_some()
    }
}

/// The mean load that an instance should not exceed. The metric that needs the most instances
/// decides.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct AutoscaleTarget {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_queue_delay: Option<f64>,
}

impl AutoscaleTarget {
    /// Returns the metrics that have a target, with their targets.
    pub fn metrics(self) -> impl Iterator<Item = (LoadMetric, f64)> {
        let targets = [
            (LoadMetric::Cpu, self.cpu),
            (LoadMetric::Concurrency, self.concurrency),
            (LoadMetric::RunQueueDelay, self.run_queue_delay),
        ];
        targets.into_iter().filter_map(|(metric, target)| Some((metric, target?)))
    }

    /// Returns whether no metric has a target.
    pub fn is_empty(&self) -> bool {
        self.metrics().next().is_none()
    }
}

/// A measure of an instance's load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadMetric {
    /// CPU use, in percent of the instance's `cpus`.
    Cpu,
    /// Number of open requests.
    Concurrency,
    /// Time for which the instance's threads wait for a CPU, in percent of the elapsed time.
    RunQueueDelay,
}

impl LoadMetric {
    /// All metrics.
    pub const ALL: [LoadMetric; 3] = [Self::Cpu, Self::Concurrency, Self::RunQueueDelay];

    /// Returns the metric's field in [`AutoscaleTarget`].
    pub fn field(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Concurrency => "concurrency",
            Self::RunQueueDelay => "runQueueDelay",
        }
    }

    /// Returns the suffix of the metric's values.
    pub fn unit(self) -> &'static str {
        if self == Self::Concurrency { "" } else { "%" }
    }
}

/// Writes the name that `--target` uses.
impl fmt::Display for LoadMetric {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Cpu | Self::Concurrency => self.field(),
            Self::RunQueueDelay => "run-queue-delay",
        })
    }
}

impl App {
    /// Returns `mezzo.autoscale`, unless a user has stopped the app.
    pub fn autoscale(&self) -> Option<Autoscale> {
        if self.instances == 0 { None } else { self.mezzo.autoscale }
    }

    /// Returns whether the app stops while it is idle, and starts for a routed request.
    pub fn may_sleep(&self) -> bool {
        self.autoscale().is_some_and(|settings| settings.min == 0)
    }

    /// Returns `instances`, or the number up to which the app autoscales.
    pub fn max_instances(&self) -> u32 {
        self.autoscale().map_or(self.instances, |settings| settings.max)
    }
}
