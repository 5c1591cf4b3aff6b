//! Values collected for one read of the metrics.

use std::collections::BTreeMap;

/// The values that a metrics source reports, keyed by Mesos name.
#[derive(Debug, Default)]
pub struct Readings {
    pub(crate) values: BTreeMap<String, Reading>,
}

/// A value with its Prometheus type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Reading {
    Counter(f64),
    Gauge(f64),
}

impl Readings {
    /// Adds a counter: the number of events since the process started.
    pub fn counter(&mut self, name: impl Into<String>, value: u64) {
        self.values.insert(name.into(), Reading::Counter(value as f64));
    }

    /// Adds a gauge.
    pub fn gauge(&mut self, name: impl Into<String>, value: f64) {
        self.values.insert(name.into(), Reading::Gauge(value));
    }
}
