//! The state and counters of one plugin.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use mezzo_proto::v1::PluginStatus;
use mezzo_proto::v1::plugin_status::State;
use mezzo_telemetry::{Families, Labels};
use parking_lot::Mutex;

/// Upper bounds of the histogram of call durations, in seconds.
const BUCKETS: [f64; 9] = [0.0002, 0.001, 0.005, 0.02, 0.1, 0.5, 2.0, 10.0, f64::INFINITY];
/// Weight of the newest call in the moving average of durations.
const SMOOTHING: f64 = 0.125;
/// Maximum length of a plugin's message in logs and task statuses.
const MESSAGE_BYTES_MAX: usize = 1024;

/// Returns the start of a message that a plugin has sent.
pub(crate) fn shortened(message: &str) -> String {
    message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned()
}

#[derive(Debug)]
pub(crate) struct Health {
    name: String,
    socket: PathBuf,
    counters: Mutex<Counters>,
}

#[derive(Debug, Default)]
struct Counters {
    state: State,
    calls: u64,
    failures: u64,
    ignored_failures: u64,
    durations: [u64; BUCKETS.len()],
    total_seconds: f64,
    average_seconds: Option<f64>,
    last_error: Option<(Instant, String)>,
}

impl Health {
    pub(crate) fn new(name: &str, socket: &Path) -> Self {
        Health { name: name.to_owned(), socket: socket.to_owned(), counters: Mutex::default() }
    }

    pub(crate) fn set_up(&self) {
        if std::mem::replace(&mut self.counters.lock().state, State::Up) != State::Up {
            tracing::info!(plugin = self.name, "connected to a plugin");
        }
    }

    /// Records why the plugin is unavailable. Returns `true` at the start of an outage.
    pub(crate) fn set_down(&self, reason: &dyn Display) -> bool {
        let mut counters = self.counters.lock();
        counters.last_error = Some((Instant::now(), shortened(&reason.to_string())));
        std::mem::replace(&mut counters.state, State::Down) != State::Down
    }

    /// Counts a call, or a message of a stream.
    pub(crate) fn count<T, E: Display>(&self, result: &Result<T, E>) {
        let mut counters = self.counters.lock();
        counters.calls += 1;
        if let Err(error) = result {
            counters.failures += 1;
            counters.last_error = Some((Instant::now(), shortened(&error.to_string())));
        }
    }

    pub(crate) fn count_ignored_failure(&self) {
        self.counters.lock().ignored_failures += 1;
    }

    /// Records the duration of a call.
    pub(crate) fn observe(&self, duration: Duration) {
        let mut counters = self.counters.lock();
        let seconds = duration.as_secs_f64();
        counters.durations[BUCKETS.partition_point(|bound| *bound < seconds)] += 1;
        counters.total_seconds += seconds;
        let average = counters.average_seconds.get_or_insert(seconds);
        *average += SMOOTHING * (seconds - *average);
    }

    pub(crate) fn status(&self) -> PluginStatus {
        let counters = self.counters.lock();
        let (error_time, last_error) = counters.last_error.clone().unzip();
        PluginStatus {
            name: self.name.clone(),
            socket: self.socket.display().to_string(),
            state: counters.state.into(),
            calls: counters.calls,
            failures: counters.failures,
            latency_seconds: counters.average_seconds,
            last_error: last_error.unwrap_or_default(),
            last_error_age_seconds: error_time.map_or(0.0, |time| time.elapsed().as_secs_f64()),
        }
    }

    pub(crate) fn export(&self, families: &mut Families) {
        let counters = self.counters.lock();
        let labels = Labels::new([("plugin", self.name.as_str())]);
        if counters.state != State::Idle {
            families.gauge("plugin_up", &labels, f64::from(counters.state == State::Up));
        }
        families.counter("plugin_calls", &labels, counters.calls as f64);
        families.counter("plugin_failures", &labels, counters.failures as f64);
        families.counter("plugin_ignored_failures", &labels, counters.ignored_failures as f64);
        let buckets = BUCKETS.into_iter().zip(counters.durations).collect();
        families.histogram("plugin_call_seconds", &labels, counters.total_seconds, buckets);
    }
}
