//! Metrics of the master, under the names in Mesos' `docs/operate/monitoring.md`. Values are
//! counted as events happen or read on request; the cost does not depend on the cluster's size.
//!
//! Only the leader reports tasks, agents, frameworks and resources, and these counters restart at 0
//! with each leader.
//!
//! Mezzo lacks Mesos' metrics of offer filters and suppressed roles, which `mezzo explain role`
//! replaces. It also lacks those of unreachable operations, which stay `pending`, and of the HTTP
//! cache, overlays, resource providers and CSI plugins.
//!
//! | module | metrics |
//! |---|---|
//! | this module | the core's statistics, the store, connections |
//! | `messages` | messages, terminal task states and operations, by type |
//! | `cluster`, `labelled` | resources, and metrics per framework and role |
//! | `registrar` | the log and the registry |
//! | `allocator` | timing of allocation runs |

mod allocator;
mod cluster;
mod labelled;
mod messages;
mod registrar;

#[cfg(test)]
mod tests;

use mezzo_clock::Clock;
use mezzo_http_server::ConnectionLimiter;
use mezzo_master_core::{MessageCounts, Statistics};
use mezzo_proto::v1::TaskState;
use mezzo_store::Store;
use mezzo_telemetry::{Families, Labels, Metrics, Readings, Timer};
use tokio::sync::watch;

pub(crate) use allocator::TimedAllocator;
pub(crate) use cluster::register_view;
pub(crate) use registrar::{Meters, register_log, register_registry};

use crate::leader::handle::Queues;

/// Maximum number of principals for which per-principal metrics are reported. Without
/// authentication, each framework can claim a new principal.
const PRINCIPALS_MAX: usize = 4096;

/// Non-terminal task states, reported as gauges.
const GAUGE_STATES: [(TaskState, &str); 5] = [
    (TaskState::TaskStaging, "master/tasks_staging"),
    (TaskState::TaskStarting, "master/tasks_starting"),
    (TaskState::TaskRunning, "master/tasks_running"),
    (TaskState::TaskKilling, "master/tasks_killing"),
    (TaskState::TaskUnreachable, "master/tasks_unreachable"),
];

/// Terminal task states, reported as counters.
const COUNTER_STATES: [(TaskState, &str); 8] = [
    (TaskState::TaskFinished, "master/tasks_finished"),
    (TaskState::TaskFailed, "master/tasks_failed"),
    (TaskState::TaskKilled, "master/tasks_killed"),
    (TaskState::TaskError, "master/tasks_error"),
    (TaskState::TaskLost, "master/tasks_lost"),
    (TaskState::TaskDropped, "master/tasks_dropped"),
    (TaskState::TaskGone, "master/tasks_gone"),
    (TaskState::TaskGoneByOperator, "master/tasks_gone_by_operator"),
];

/// Registers the core's statistics, which are read at each scrape.
pub(crate) fn register(metrics: &Metrics, statistics: watch::Receiver<Statistics>, clock: Clock) {
    metrics.register_system();
    let for_families = statistics.clone();
    let for_snapshot = statistics.clone();
    metrics.family_source(move |families| read_message_families(&for_families.borrow(), families));
    metrics.source(move |readings| {
        let statistics = statistics.borrow();
        read_statistics(&statistics, clock, readings);
        messages::read(&statistics, readings);
    });
    metrics.snapshot_source(move |readings| read_messages(&for_snapshot.borrow(), readings));
}

/// Registers the metrics of a follower.
pub(crate) fn register_follower(metrics: &Metrics, clock: Clock) {
    metrics.register_system();
    metrics.source(move |readings| {
        readings.gauge("master/elected", 0.0);
        readings.gauge("master/uptime_secs", clock.now().mono_ns as f64 / 1e9);
    });
}

/// Registers the store's metrics: sync latency, buffered writes, and whether the disk is full or
/// slow.
pub(crate) fn register_store(metrics: &Metrics, store: &Store, sync_timer: &Timer) {
    metrics.register_timer("master/store_sync_ms", sync_timer);
    let store = store.clone();
    metrics.source(move |readings| {
        let counts = store.counts();
        readings.counter("master/store_writes", counts.writes);
        readings.counter("master/store_syncs", counts.syncs);
        readings.gauge("master/store_held", counts.held as f64);
        let refusing = store.check_disk_space().is_err();
        readings.gauge("master/store_refusing", f64::from(u8::from(refusing)));
        let slow = store.slowness().is_some();
        readings.gauge("master/store_slow", f64::from(u8::from(slow)));
    });
}

/// Registers the lengths of the leader loop's input queues.
pub(crate) fn register_queues(metrics: &Metrics, queues: Queues) {
    metrics.source(move |readings| {
        readings.gauge("master/event_queue_messages", queues.agents() as f64);
        readings.gauge("master/event_queue_http_requests", queues.calls() as f64);
        // The allocator's queue length is always 0, because the leader loop calls the allocator
        // directly. Mesos reports this gauge under both names; the shorter name is for old
        // dashboards.
        readings.gauge("allocator/mesos/event_queue_dispatches", 0.0);
        readings.gauge("allocator/event_queue_dispatches", 0.0);
    });
}

/// Registers the connection metrics.
pub(crate) fn register_connections(metrics: &Metrics, limiter: ConnectionLimiter) {
    metrics.source(move |readings| {
        readings.gauge("master/http_connections", limiter.open() as f64);
        readings.counter("master/http_connections_refused", limiter.refused());
        readings.counter("master/http_connections_displaced", limiter.evicted());
        readings.counter("master/http_connections_overdue", limiter.timed_out());
    });
}

fn read_statistics(statistics: &Statistics, clock: Clock, readings: &mut Readings) {
    readings.gauge("master/elected", 1.0);
    readings.gauge("master/uptime_secs", clock.now().mono_ns as f64 / 1e9);
    for (state, name) in GAUGE_STATES {
        readings.gauge(name, count_for(&statistics.tasks_now, state).max(0) as f64);
    }
    for (state, name) in COUNTER_STATES {
        readings.counter(name, count_for(&statistics.tasks_reached, state));
    }

    let registered_agents = statistics.agents_connected + statistics.agents_disconnected;
    for (name, value) in [
        ("master/frameworks_connected", statistics.frameworks_connected),
        ("master/frameworks_active", statistics.frameworks_connected),
        ("master/frameworks_disconnected", statistics.frameworks_disconnected),
        ("master/frameworks_optimistic", statistics.frameworks_optimistic),
        ("master/frameworks_inactive", statistics.frameworks_disconnected),
        ("master/slaves_connected", statistics.agents_connected),
        ("master/slaves_active", statistics.agents_active),
        ("master/slaves_disconnected", statistics.agents_disconnected),
        ("master/slaves_inactive", registered_agents - statistics.agents_active),
        ("master/slaves_suspect", statistics.agents_suspect),
        ("master/slaves_unreachable", statistics.agents_unreachable),
        ("master/slaves_with_problems", statistics.agents_with_problems),
        ("master/outstanding_offers", statistics.outstanding_offers),
    ] {
        readings.gauge(name, value as f64);
    }

    for (name, value) in [
        ("master/slave_registrations", statistics.agents_registered),
        ("master/slave_reregistrations", statistics.agents_reregistered),
        ("master/slave_unreachable_scheduled", statistics.unreachable_scheduled),
        ("master/slave_unreachable_canceled", statistics.unreachable_canceled),
        ("master/slave_suspicions", statistics.suspicions),
        ("master/slave_unreachable_completed", statistics.unreachable_completed),
        ("master/slave_removals", statistics.removals),
        ("master/slave_removals/reason_unhealthy", statistics.removals_unhealthy),
        ("master/slave_removals/reason_unregistered", statistics.removals_unregistered),
        ("master/slave_removals/reason_gone", statistics.removals_gone),
        ("master/recovery_slave_removals", statistics.recovery_removals),
        ("master/valid_status_updates", statistics.updates_valid),
        ("master/invalid_status_updates", statistics.updates_invalid),
        ("master/valid_status_update_acknowledgements", statistics.acknowledgements_valid),
        ("master/invalid_status_update_acknowledgements", statistics.acknowledgements_invalid),
        ("master/valid_framework_to_executor_messages", statistics.messages_to_executors_valid),
        ("master/invalid_framework_to_executor_messages", statistics.messages_to_executors_invalid),
        ("master/valid_executor_to_framework_messages", statistics.messages_of_executors_valid),
        ("master/invalid_executor_to_framework_messages", statistics.messages_of_executors_invalid),
        ("master/offers_sent", statistics.offers_sent),
        ("master/offers_accepted", statistics.offers_accepted),
        ("master/offers_declined", statistics.offers_declined),
        ("master/offers_rescinded", statistics.offers_rescinded),
        ("master/offers_reclaimed", statistics.offers_reclaimed),
        ("master/containers_preempted", statistics.containers_preempted),
        ("master/scheduler_calls", statistics.calls),
    ] {
        readings.counter(name, value);
    }
}

/// Reports received and processed calls per principal. The difference is the number of calls that a
/// rate limit has queued or dropped (`docs/framework-rate-limiting.md` of Mesos).
fn read_messages(statistics: &Statistics, readings: &mut Readings) {
    for (principal, counts) in message_counts(statistics) {
        let name = |metric: &str| format!("frameworks/{principal}/{metric}");
        readings.counter(name("messages_received"), counts.received());
        readings.counter(name("messages_processed"), counts.processed());
    }
}

/// Like [`read_messages`], with the principal as a Prometheus label.
fn read_message_families(statistics: &Statistics, families: &mut Families) {
    for (principal, counts) in message_counts(statistics) {
        let labels = Labels::new([("principal", principal.as_str())]);
        families.counter("framework_messages_received", &labels, counts.received() as f64);
        families.counter("framework_messages_processed", &labels, counts.processed() as f64);
    }
}

/// Returns the call counters of each principal, or nothing if there are more than
/// [`PRINCIPALS_MAX`] principals.
fn message_counts(statistics: &Statistics) -> impl Iterator<Item = (&String, &MessageCounts)> {
    let by_principal = &statistics.messages;
    let reported_count = if by_principal.len() > PRINCIPALS_MAX { 0 } else { by_principal.len() };
    by_principal.iter().take(reported_count).map(|(principal, counts)| (principal, &**counts))
}

fn count_for<T: Copy + Default>(by_state: &[T; 14], state: TaskState) -> T {
    usize::try_from(state as i32).ok().and_then(|i| by_state.get(i).copied()).unwrap_or_default()
}
