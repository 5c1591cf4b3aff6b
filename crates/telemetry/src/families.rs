//! Labelled metric families, for example per task or per role. They are exported only to
//! Prometheus.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use prometheus_client::encoding::{
    DescriptorEncoder, EncodeLabel, EncodeLabelSet, LabelSetEncoder, MetricEncoder, NoLabelSet,
};
use prometheus_client::metrics::MetricType;

/// The labels of a time series. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Labels {
    common: Arc<Vec<(&'static str, String)>>,
    /// Additional labels that split the metric of one object, such as a task, into several time
    /// series. An example is the direction of network traffic.
    extra: Vec<(&'static str, &'static str)>,
}

impl Labels {
    pub fn new<'v>(labels: impl IntoIterator<Item = (&'static str, &'v str)>) -> Self {
        let owned =
            labels.into_iter().map(|(name, value)| (name, without_control_characters(value)));
        Labels { common: Arc::new(owned.collect()), extra: Vec::new() }
    }

    /// Returns a copy with additional labels.
    #[must_use]
    pub fn with(&self, extra: impl IntoIterator<Item = (&'static str, &'static str)>) -> Self {
        let mut labels = self.clone();
        labels.extra.extend(extra);
        labels
    }

    /// Returns the value of a label that was passed to [`new`](Self::new).
    pub fn get(&self, name: &str) -> Option<&str> {
        self.common.iter().find(|(own, _)| *own == name).map(|(_, value)| value.as_str())
    }

    fn is_empty(&self) -> bool {
        self.common.is_empty() && self.extra.is_empty()
    }
}

/// Replaces control characters with U+FFFD. The text format escapes only line feeds, so a
/// framework's name could otherwise send escape sequences to the terminal of an operator who runs
/// `curl`.
fn without_control_characters(value: &str) -> String {
    value.replace(|c: char| c.is_control() && c != '\n', "\u{fffd}")
}

impl EncodeLabelSet for Labels {
    fn encode(&self, encoder: &mut LabelSetEncoder<'_>) -> fmt::Result {
        for (name, value) in &*self.common {
            (*name, value.as_str()).encode(encoder.encode_label())?;
        }
        for label in &self.extra {
            label.encode(encoder.encode_label())?;
        }
        Ok(())
    }
}

/// The values collected for one scrape. Names omit the prefix `mezzo_` and, for counters, the
/// suffix `_total`.
#[derive(Debug, Default)]
pub struct Families {
    by_name: BTreeMap<&'static str, Family>,
}

#[derive(Debug)]
struct Family {
    kind: MetricType,
    values: Vec<(Labels, Value)>,
}

#[derive(Clone, Debug)]
enum Value {
    Number(f64),
    Histogram { sum: f64, buckets: Vec<(f64, u64)> },
}

impl Families {
    /// Adds a counter sample.
    pub fn counter(&mut self, name: &'static str, labels: &Labels, value: f64) {
        self.add(name, MetricType::Counter, labels, Value::Number(value));
    }

    /// Adds a gauge sample.
    pub fn gauge(&mut self, name: &'static str, labels: &Labels, value: f64) {
        self.add(name, MetricType::Gauge, labels, Value::Number(value));
    }

    /// Adds a histogram. Each bucket is an upper bound and a non-cumulative count, in ascending
    /// order. The overflow bucket has the bound [`f64::INFINITY`].
    pub fn histogram(
        &mut self,
        name: &'static str,
        labels: &Labels,
        sum: f64,
        mut buckets: Vec<(f64, u64)>,
    ) {
        // Prometheus requires a `+Inf` bucket.
        if buckets.last().is_none_or(|(bound, _)| bound.is_finite()) {
            buckets.push((f64::INFINITY, 0));
        }
        self.add(name, MetricType::Histogram, labels, Value::Histogram { sum, buckets });
    }

    /// Returns a copy of the samples whose labels `keep` accepts.
    #[must_use]
    pub fn filtered(&self, keep: impl Fn(&Labels) -> bool) -> Families {
        let mut kept = Families::default();
        for (name, Family { kind, values }) in &self.by_name {
            for (labels, value) in values.iter().filter(|(labels, _)| keep(labels)) {
                kept.add(name, *kind, labels, value.clone());
            }
        }
        kept
    }

    fn add(&mut self, name: &'static str, kind: MetricType, labels: &Labels, value: Value) {
        debug_assert!(!name.starts_with("mezzo_"), "{name} would get its prefix twice");
        let family =
            self.by_name.entry(name).or_insert_with(|| Family { kind, values: Vec::new() });
        family.values.push((labels.clone(), value));
    }

    pub(crate) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        for (name, Family { kind, values }) in &self.by_name {
            let name = format!("mezzo_{name}");
            let mut family = encoder.encode_descriptor(&name, &name, None, *kind)?;
            for (labels, value) in values {
                if labels.is_empty() {
                    value.encode(*kind, &mut family)?;
                } else {
                    value.encode(*kind, &mut family.encode_family(labels)?)?;
                }
            }
        }
        Ok(())
    }
}

impl Value {
    fn encode(&self, kind: MetricType, metric: &mut MetricEncoder<'_>) -> fmt::Result {
        match self {
            Value::Histogram { sum, buckets } => {
                let count = buckets.iter().map(|(_, count)| count).sum();
                metric.encode_histogram::<NoLabelSet>(*sum, count, buckets, None)
            }
            Value::Number(value) => match kind {
                MetricType::Counter => metric.encode_counter::<NoLabelSet, f64, u64>(value, None),
                _ => metric.encode_gauge(value),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Metrics;

    #[test]
    fn label_cannot_control_a_terminal() {
        let metrics = Metrics::new();
        let name = Labels::new([("name", "a\x1b[2J\r\u{9b}\n")]);
        metrics.family_source(move |families| families.gauge("tasks", &name, 1.0));
        let text = metrics.render_prometheus();
        assert!(text.contains("{name=\"a\u{fffd}[2J\u{fffd}\u{fffd}\\n\"} 1"), "{text:?}");
    }

    #[test]
    fn renders_additional_labels_and_histograms() {
        let metrics = Metrics::new();
        metrics.family_source(|families| {
            let task = Labels::new([("task", "a")]);
            let labels = task.with([("family", "ipv4"), ("direction", "in")]);
            families.counter("task_network_bytes", &labels, 7.0);
            let waits = vec![(0.25, 2), (1.0, 0), (f64::INFINITY, 1)];
            families.histogram("task_wait_seconds", &task, 9.5, waits);
            families.histogram("task_other_seconds", &task, 0.5, vec![(1.0, 1)]);
            families.gauge("entries", &Labels::default(), 3.0);
        });

        let text = metrics.render_prometheus();
        for line in [
            r#"mezzo_task_network_bytes_total{task="a",family="ipv4",direction="in"} 7.0"#,
            "# TYPE mezzo_task_wait_seconds histogram",
            r#"mezzo_task_wait_seconds_sum{task="a"} 9.5"#,
            r#"mezzo_task_wait_seconds_count{task="a"} 3"#,
            r#"mezzo_task_wait_seconds_bucket{le="0.25",task="a"} 2"#,
            r#"mezzo_task_wait_seconds_bucket{le="1.0",task="a"} 2"#,
            r#"mezzo_task_wait_seconds_bucket{le="+Inf",task="a"} 3"#,
            r#"mezzo_task_other_seconds_bucket{le="+Inf",task="a"} 1"#,
            "mezzo_entries 3.0",
        ] {
            assert!(text.lines().any(|rendered| rendered == line), "{line} is not in:\n{text}");
        }
    }
}
