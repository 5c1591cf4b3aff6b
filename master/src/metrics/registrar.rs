//! Registry metrics under Mesos' names: commit latency, queue length and size.

use std::sync::Arc;
use std::time::{Duration, Instant};

use mezzo_replicated_log::Role;
use mezzo_telemetry::{Gauge, Metrics, Timer};
use parking_lot::Mutex;

use crate::cluster::membership_requests::MembershipRequests;
use crate::registry::store::RegistryStore;

/// Time for which the registry's size is cached, because measuring it reads every record.
const SIZE_CACHE_TTL: Duration = Duration::from_secs(60);

/// Metrics that the leader loop updates.
#[derive(Debug, Clone)]
pub(crate) struct Meters {
    /// Number of notifications from the replicated log (commits and read confirmations) that the
    /// leader loop has not processed yet.
    pub(crate) dispatches: Gauge,
    /// Number of commands that are not appended to the log yet.
    pub(crate) queued: Gauge,
    /// Size of the state that frameworks have stored.
    pub(crate) framework_state: Gauge,
    /// Number of faults in the tunnel between agents.
    pub(crate) broken_paths: Gauge,
    /// Time from appending a log entry until the leader loop learns that the entry is committed and
    /// applied.
    pub(crate) store: Timer,
}

impl Meters {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            dispatches: metrics.gauge("master/event_queue_dispatches"),
            queued: metrics.gauge("registrar/queued_operations"),
            framework_state: metrics.gauge("registrar/framework_state_bytes"),
            broken_paths: metrics.gauge("master/network_broken_paths"),
            store: metrics.timer("registrar/state_store_ms"),
        }
    }
}

/// Registers the metric that reports the registry's size in bytes.
pub(crate) fn register_registry(metrics: &Metrics, store: RegistryStore) {
    let size = SizeCache { store, state: Arc::default() };
    metrics.source(move |readings| {
        if let Some(bytes) = size.cached() {
            readings.gauge("registrar/registry_size_bytes", bytes as f64);
        }
    });
}

/// Registers the raft log metrics, on leaders and followers.
pub(crate) fn register_log(metrics: &Metrics, membership: &MembershipRequests) {
    let membership = membership.clone();
    metrics.source(move |readings| {
        let log = membership.status();
        // A master can vote only after it has caught up with the log.
        let recovered = matches!(log.role, Role::Follower | Role::Candidate | Role::Leader);
        readings.gauge("registrar/log/recovered", f64::from(u8::from(recovered)));
        readings.gauge("registrar/log/ensemble_size", log.voters.len() as f64);
        readings.gauge("registrar/log/term", log.term as f64);
        readings.gauge("registrar/log/retained_bytes", log.retained_bytes as f64);
        let uncommitted = log.last_index.saturating_sub(log.commit_index);
        readings.gauge("registrar/log/uncommitted_entries", uncommitted as f64);
    });
}

#[derive(Debug, Clone)]
struct SizeCache {
    store: RegistryStore,
    state: Arc<Mutex<SizeState>>,
}

#[derive(Debug, Default)]
struct SizeState {
    bytes: Option<u64>,
    /// Time at which the latest measurement of the registry's size started.
    measured_at: Option<Instant>,
    is_measuring: bool,
}

impl SizeCache {
    /// Returns the cached size of the registry. If that value is stale, starts a new measurement in
    /// the background.
    fn cached(&self) -> Option<u64> {
        let mut state = self.state.lock();
        let stale =
            state.measured_at.is_none_or(|measured_at| measured_at.elapsed() >= SIZE_CACHE_TTL);
        if stale
            && !state.is_measuring
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            state.measured_at = Some(Instant::now());
            state.is_measuring = true;
            let this = self.clone();
            runtime.spawn_blocking(move || this.refresh());
        }
        state.bytes
    }

    fn refresh(&self) {
        let result = self.store.size();
        let mut state = self.state.lock();
        state.is_measuring = false;
        match result {
            Ok(bytes) => state.bytes = Some(bytes),
            Err(error) => {
                // The measurement failed, so omit the registry size from the metrics instead of
                // reporting an old value.
                state.bytes = None;
                tracing::warn!(error = %mezzo_telemetry::chain(&error), "could not read the registry's size");
            }
        }
    }
}
