//! The registry of a process's metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use crate::families::Families;
use crate::readings::{Reading, Readings};
use crate::system;
use crate::timer::Timer;

/// A registry of metrics, keyed by their Mesos names and shared by its clones. Counter and gauge
/// handles are lock-free.
///
/// # Add a metric
/// Never rename a released metric, because dashboards depend on its name.
///
/// 1. Use Mesos' name if it has the metric. Otherwise use the prefix `master/`, or `slave/` for the
///    agent. A timer's name ends in `_ms`. The name for Prometheus is derived.
/// 2. Get a handle from `counter`, `gauge` or `timer`. In a core, add a field to its
///    `statistics.rs` instead, and export it in `master/src/metrics.rs` or `agent/src/metrics.rs`.
///    In the master, update a sum with each change, because a scrape must not visit all tasks or
///    agents.
/// 3. Put an id or a user's text into a label with `family_source`, and limit the number of values.
///    Mesos' names that contain an id go through `snapshot_source`, which Prometheus does not see.
///    A scheduler returns its series from `Api::observe`, so that they are filtered for each
///    caller.
/// 4. Export a counter as 0 before its first event, or Prometheus misses that increase. Omit a
///    value that cannot be measured.
/// 5. Test that the event changes the value, as in `master/src/metrics/tests.rs`.
/// 6. Add a row to the daemon's `catalog.tsv`. If operators should act on the metric, add a rule to
///    `packaging/prometheus/mezzo-rules.yml`.
///
/// # Catalogs
/// `cargo xtask docs` generates the list of metrics from the files `catalog.tsv`. As root, it also
/// fails if a test cluster exports an undeclared name, type or label, or lacks a metric without a
/// condition. Tabs separate these columns:
///
/// - name: as in `/metrics/snapshot`, or else the name in Prometheus without `_total`. A variable
///   part is a placeholder, such as `<role>`.
/// - type: `counter`, `gauge`, `timer` or `histogram`.
/// - endpoints: `both`, `prometheus` for `family_source`, or `snapshot` for `snapshot_source`.
/// - labels: the names other than `le`, separated by commas, or `-`.
/// - condition: when the metric exists, or `-` if an agent or a leading master always exports it.
/// - description: one sentence.
#[derive(Clone, Default)]
pub struct Metrics {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    instruments: Mutex<BTreeMap<String, Instrument>>,
    sources: Mutex<Vec<Source>>,
    snapshot_sources: Mutex<Vec<Source>>,
    family_sources: Mutex<Vec<FamilySource>>,
}

type Source = Arc<dyn Fn(&mut Readings) + Send + Sync>;
type FamilySource = Arc<dyn Fn(&mut Families) + Send + Sync>;

#[derive(Clone)]
enum Instrument {
    Counter(Counter),
    Gauge(Gauge),
    Timer(Timer),
}

/// A count of events, which only increases.
#[derive(Clone, Debug, Default)]
pub struct Counter(Arc<AtomicU64>);

impl Counter {
    pub fn inc(&self) {
        self.add(1);
    }

    pub fn add(&self, events: u64) {
        self.0.fetch_add(events, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A value that rises and falls.
#[derive(Clone, Debug, Default)]
pub struct Gauge(Arc<AtomicU64>);

impl Gauge {
    pub fn set(&self, value: f64) {
        self.0.store(value.to_bits(), Ordering::Relaxed);
    }

    /// Adds `change`, which may be negative.
    pub fn add(&self, change: f64) {
        let update = |bits| Some((f64::from_bits(bits) + change).to_bits());
        // The closure always returns `Some`, so the update cannot fail.
        let _ = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, update);
    }

    pub fn get(&self) -> f64 {
        f64::from_bits(self.0.load(Ordering::Relaxed))
    }
}

impl Metrics {
    pub fn new() -> Metrics {
        Metrics::default()
    }

    /// Returns the counter with this name, creating it if needed.
    ///
    /// # Panics
    /// The name belongs to a metric of another kind.
    pub fn counter(&self, name: &str) -> Counter {
        match self.get_or_register(name, || Instrument::Counter(Counter::default())) {
            Instrument::Counter(counter) => counter,
            _ => panic!("the metric {name} is already registered, but not as a counter"),
        }
    }

    /// Returns the gauge with this name, creating it with the value 0 if needed.
    ///
    /// # Panics
    /// The name belongs to a metric of another kind.
    pub fn gauge(&self, name: &str) -> Gauge {
        match self.get_or_register(name, || Instrument::Gauge(Gauge::default())) {
            Instrument::Gauge(gauge) => gauge,
            _ => panic!("the metric {name} is already registered, but not as a gauge"),
        }
    }

    /// Returns the timer with this name, creating it if needed. Names end in `_ms`.
    ///
    /// # Panics
    /// The name belongs to a metric of another kind.
    pub fn timer(&self, name: &str) -> Timer {
        match self.get_or_register(name, || Instrument::Timer(Timer::new())) {
            Instrument::Timer(timer) => timer,
            _ => panic!("the metric {name} is already registered, but not as a timer"),
        }
    }

    /// Registers an existing timer under `name`.
    pub fn register_timer(&self, name: &str, timer: &Timer) {
        self.get_or_register(name, || Instrument::Timer(timer.clone()));
    }

    /// Registers a gauge that is computed whenever metrics are read.
    pub fn gauge_fn(&self, name: &str, read: impl Fn() -> f64 + Send + Sync + 'static) {
        let name = name.to_owned();
        self.source(move |readings| readings.gauge(name.as_str(), read()));
    }

    /// Registers a callback that adds values whenever metrics are read. It should be fast and must
    /// not register metrics.
    pub fn source(&self, read: impl Fn(&mut Readings) + Send + Sync + 'static) {
        self.shared.sources.lock().push(Arc::new(read));
    }

    /// Like [`source`](Self::source), but only for the JSON snapshot. Use it for metric names that
    /// contain the name of an object, such as a framework. Prometheus would keep such metric names
    /// forever, so export those values to Prometheus with labels, using
    /// [`family_source`](Self::family_source).
    pub fn snapshot_source(&self, read: impl Fn(&mut Readings) + Send + Sync + 'static) {
        self.shared.snapshot_sources.lock().push(Arc::new(read));
    }

    /// Registers a callback that adds labelled metrics on each Prometheus scrape. The callback is
    /// allowed to block; [`Metrics::render_prometheus`] waits for it.
    pub fn family_source(&self, read: impl Fn(&mut Families) + Send + Sync + 'static) {
        self.shared.family_sources.lock().push(Arc::new(read));
    }

    /// Registers the machine's `system/…` gauges.
    pub fn register_system(&self) {
        self.source(|readings| system::read(Path::new("/proc"), Path::new("/sys"), readings));
    }

    /// Returns every metric by its Mesos name, omitting non-finite values.
    pub fn snapshot(&self) -> BTreeMap<String, f64> {
        let mut values: BTreeMap<String, f64> = BTreeMap::new();
        let sources = [&self.shared.sources, &self.shared.snapshot_sources];
        for (name, reading) in sources.into_iter().flat_map(|sources| read_sources(sources).values)
        {
            let (Reading::Counter(value) | Reading::Gauge(value)) = reading;
            values.insert(name, value);
        }

        for (name, instrument) in self.instruments() {
            match instrument {
                Instrument::Counter(counter) => {
                    values.insert(name, counter.get() as f64);
                }
                Instrument::Gauge(gauge) => {
                    values.insert(name, gauge.get());
                }
                Instrument::Timer(timer) => values.extend(timer.statistics(&name)),
            }
        }

        values.retain(|_, value| value.is_finite());
        values
    }

    /// Renders the response of Mesos' `/metrics/snapshot`: one flat JSON object, sorted by name.
    pub fn render_snapshot(&self) -> String {
        let mut json = String::from("{");
        for (index, (name, value)) in self.snapshot().into_iter().enumerate() {
            if index > 0 {
                json.push(',');
            }
            write_json_string(&mut json, &name);
            // Writing to a string cannot fail.
            let _ = write!(json, ":{value}");
        }
        json.push('}');
        json
    }

    /// Renders the metrics as OpenMetrics text for Prometheus. `master/tasks_running` becomes
    /// `mezzo_master_tasks_running`, a counter's name ends in `_total`, and a timer `…_ms` becomes
    /// a histogram `…_seconds`.
    pub fn render_prometheus(&self) -> String {
        self.render_prometheus_with(Families::default())
    }

    /// Like [`render_prometheus`](Self::render_prometheus), with further samples for this scrape.
    pub fn render_prometheus_with(&self, mut families: Families) -> String {
        let sources = self.shared.family_sources.lock().clone();
        for source in sources {
            source(&mut families);
        }

        let mut registry = Registry::default();
        registry.register_collector(Box::new(MetricsCollector { metrics: self.clone(), families }));
        let mut out = String::new();
        // Writing to a string cannot fail.
        let _ = text::encode(&mut out, &registry);
        out
    }

    fn get_or_register(&self, name: &str, make: impl FnOnce() -> Instrument) -> Instrument {
        self.shared.instruments.lock().entry(name.to_owned()).or_insert_with(make).clone()
    }

    /// Returns a copy of the registered metrics with their names, so that the caller can read their
    /// values without holding the registry's lock.
    fn instruments(&self) -> Vec<(String, Instrument)> {
        let instruments = self.shared.instruments.lock();
        instruments.iter().map(|(name, instrument)| (name.clone(), instrument.clone())).collect()
    }
}

fn read_sources(sources: &Mutex<Vec<Source>>) -> Readings {
    let sources = sources.lock().clone();
    let mut readings = Readings::default();
    for source in sources {
        source(&mut readings);
    }
    readings
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct MetricsCollector {
    metrics: Metrics,
    families: Families,
}

impl Collector for MetricsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let mut instruments: BTreeMap<String, Instrument> = BTreeMap::new();
        let mut readings = read_sources(&self.metrics.shared.sources).values;
        for (name, instrument) in self.metrics.instruments() {
            readings.remove(&name);
            instruments.insert(name, instrument);
        }

        // Two Mesos names can map to the same Prometheus name, which must appear only once.
        let mut written = BTreeSet::new();
        let mut encode_metric = |mesos_name: &str, metric: &dyn Encodable| {
            let name = prometheus_name(mesos_name, metric.kind());
            if !written.insert(name.clone()) {
                return Ok(());
            }
            let encoder = encoder.encode_descriptor(&name, mesos_name, None, metric.kind())?;
            metric.encode(encoder)
        };

        for (name, instrument) in &instruments {
            match instrument {
                Instrument::Counter(counter) => {
                    encode_metric(name, &ConstCounter::new(counter.get()))?;
                }
                Instrument::Gauge(gauge) => encode_metric(name, &ConstGauge::new(gauge.get()))?,
                Instrument::Timer(timer) => encode_metric(name, &timer.histogram)?,
            }
        }
        for (name, reading) in &readings {
            match *reading {
                Reading::Counter(value) => encode_metric(name, &ConstCounter::new(value))?,
                Reading::Gauge(value) => encode_metric(name, &ConstGauge::new(value))?,
            }
        }

        self.families.encode(&mut encoder)
    }
}

/// [`EncodeMetric`] without its type parameters.
trait Encodable {
    fn kind(&self) -> MetricType;
    fn encode(&self, encoder: prometheus_client::encoding::MetricEncoder)
    -> Result<(), fmt::Error>;
}

impl<M: EncodeMetric> Encodable for M {
    fn kind(&self) -> MetricType {
        self.metric_type()
    }

    fn encode(
        &self,
        encoder: prometheus_client::encoding::MetricEncoder,
    ) -> Result<(), fmt::Error> {
        EncodeMetric::encode(self, encoder)
    }
}

fn prometheus_name(mesos_name: &str, kind: MetricType) -> String {
    let (base, unit) = match (kind, mesos_name.strip_suffix("_ms")) {
        (MetricType::Histogram, Some(base)) => (base, "_seconds"),
        _ => (mesos_name, ""),
    };
    let sanitize =
        |character: char| if character.is_ascii_alphanumeric() { character } else { '_' };
    format!("mezzo_{}{unit}", base.chars().map(sanitize).collect::<String>())
}

fn write_json_string(json: &mut String, text: &str) {
    json.push('"');
    for character in text.chars() {
        match character {
            '"' => json.push_str("\\\""),
            '\\' => json.push_str("\\\\"),
            control if control < ' ' => {
                // Writing to a string cannot fail.
                let _ = write!(json, "\\u{:04x}", u32::from(control));
            }
            other => json.push(other),
        }
    }
    json.push('"');
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::families::Labels;

    #[test]
    fn handles_of_one_name_share_one_value() {
        let metrics = Metrics::new();
        metrics.counter("master/tasks_finished").inc();
        metrics.clone().counter("master/tasks_finished").add(2);
        let gauge = metrics.gauge("master/tasks_running");
        gauge.set(5.0);
        gauge.add(-1.5);
        assert_eq!(
            metrics.render_snapshot(),
            r#"{"master/tasks_finished":3,"master/tasks_running":3.5}"#
        );
    }

    #[test]
    #[should_panic(
        expected = "the metric master/elected is already registered, but not as a counter"
    )]
    fn reusing_name_for_another_kind_panics() {
        let metrics = Metrics::new();
        metrics.gauge("master/elected");
        metrics.counter("master/elected");
    }

    #[test]
    fn sources_are_read_each_time() {
        let metrics = Metrics::new();
        let tasks = Counter::default();
        let seen = tasks.clone();
        metrics.source(move |readings| {
            readings.counter("a/finished", seen.get());
            readings.gauge("a/nothing", f64::NAN);
        });
        metrics.gauge_fn("b/up", || 1.0);
        assert_eq!(metrics.render_snapshot(), r#"{"a/finished":0,"b/up":1}"#);
        tasks.inc();
        assert_eq!(metrics.snapshot()["a/finished"], 1.0);
    }

    #[test]
    fn names_are_escaped_and_the_snapshot_is_json() {
        let metrics = Metrics::new();
        metrics.gauge("roles/a\"\\\n/x").set(1e300);
        metrics.register_system();
        let json: serde_json::Value = serde_json::from_str(&metrics.render_snapshot()).unwrap();
        assert_eq!(json["roles/a\"\\\n/x"], 1e300);
        assert!(json["system/cpus_total"].as_f64().unwrap() >= 1.0);
    }

    #[test]
    fn prometheus_sees_every_kind_under_a_derived_name() {
        let metrics = Metrics::new();
        metrics.counter("master/tasks_finished").add(3);
        metrics.gauge("master/tasks_running").set(2.0);
        metrics.gauge("master/tasks-running").set(9.0);
        metrics.timer("registrar/state_store_ms").observe(Duration::from_millis(3));
        metrics.source(|readings| readings.counter("agent/x", 1));
        metrics.snapshot_source(|readings| readings.counter("of/some-framework/y", 7));
        assert_eq!(metrics.snapshot()["of/some-framework/y"], 7.0);

        metrics.family_source(|families| {
            for (task, seconds) in [("a", 1.5), ("b\"", 2.0)] {
                let labels = Labels::new([("task", task), ("role", "*")]);
                families.counter("task_cpu_seconds", &labels, seconds);
                families.gauge("task_memory_bytes", &labels, 4096.0);
            }
        });

        let text = metrics.render_prometheus();
        for line in [
            "# TYPE mezzo_master_tasks_finished counter",
            "mezzo_master_tasks_finished_total 3",
            // `master/tasks-running` and `master/tasks_running` map to the same Prometheus name.
            // The metric whose name sorts first is exported.
            "mezzo_master_tasks_running 9.0",
            "# TYPE mezzo_registrar_state_store_seconds histogram",
            "mezzo_registrar_state_store_seconds_count 1",
            "mezzo_agent_x_total 1.0",
            "# TYPE mezzo_task_cpu_seconds counter",
            "mezzo_task_cpu_seconds_total{task=\"a\",role=\"*\"} 1.5",
            "mezzo_task_cpu_seconds_total{task=\"b\\\"\",role=\"*\"} 2.0",
            "mezzo_task_memory_bytes{task=\"a\",role=\"*\"} 4096.0",
            "# EOF",
        ] {
            assert!(text.lines().any(|rendered| rendered == line), "{line} is not in:\n{text}");
        }
        assert_eq!(text.matches("# TYPE mezzo_master_tasks_running ").count(), 1);
        assert!(!text.contains("framework"), "{text}");
        assert!(text.ends_with("# EOF\n"));
    }
}
