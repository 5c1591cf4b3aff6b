//! The agent's metrics, under the names that Mesos documents (`docs/operate/monitoring.md`).

mod disks;
mod kernel;
pub(crate) mod launch_times;
mod tasks;

use std::time::Duration;

use mezzo_agent_containerizer::sandbox::Sandboxes;
use mezzo_agent_containerizer::{Containerizer, DeviceGuard};
use mezzo_agent_core::Statistics;
use mezzo_agent_fetcher::Fetches;
use mezzo_clock::Clock;
use mezzo_http_server::ConnectionLimiter;
use mezzo_proto::v1::TaskState;
use mezzo_store::Store;
use mezzo_telemetry::{Counter, Metrics, Readings};
use mezzo_types::{Quantities, ResourceName};
use tokio::sync::watch;

use crate::view::View;

pub(crate) use disks::register as register_disks;
pub(crate) use tasks::register as register_tasks;

/// Gauges for non-terminal task states.
const ACTIVE_STATES: [(TaskState, &str); 4] = [
    (TaskState::TaskStaging, "slave/tasks_staging"),
    (TaskState::TaskStarting, "slave/tasks_starting"),
    (TaskState::TaskRunning, "slave/tasks_running"),
    (TaskState::TaskKilling, "slave/tasks_killing"),
];

/// Counters for terminal task states.
const TERMINAL_STATES: [(TaskState, &str); 7] = [
    (TaskState::TaskFinished, "slave/tasks_finished"),
    (TaskState::TaskFailed, "slave/tasks_failed"),
    (TaskState::TaskKilled, "slave/tasks_killed"),
    (TaskState::TaskError, "slave/tasks_error"),
    (TaskState::TaskLost, "slave/tasks_lost"),
    (TaskState::TaskDropped, "slave/tasks_dropped"),
    (TaskState::TaskGone, "slave/tasks_gone"),
];

const RESOURCES: [ResourceName; 4] =
    [ResourceName::CPUS, ResourceName::DISK, ResourceName::GPUS, ResourceName::MEM];

/// Registers the metrics that are computed on each metrics request, from `view`, `statistics` and
/// `sandboxes`.
pub(crate) fn register(
    metrics: &Metrics,
    view: View,
    statistics: watch::Receiver<Statistics>,
    sandboxes: Sandboxes,
    clock: Clock,
    recovery_time: Duration,
) {
    metrics.register_system();
    metrics.gauge("slave/recovery_time_secs").set(recovery_time.as_secs_f64());
    metrics.source(move |readings| {
        readings.gauge("slave/uptime_secs", clock.now().mono_ns as f64 / 1e9);
        read_view(&view, readings);
        read_statistics(&statistics.borrow(), readings);
        read_sandboxes(&sandboxes, readings);
    });
}

/// Registers the store's metrics: sync latency, writes held in memory, and whether the disk is full
/// or slow.
pub(crate) fn register_store(metrics: &Metrics, store: &Store) {
    let syncs = metrics.timer("slave/store_sync_ms");
    store.observe_syncs(move |duration| syncs.observe(duration));

    let store = store.clone();
    metrics.source(move |readings| {
        let counts = store.counts();
        readings.counter("slave/store_writes", counts.writes);
        readings.counter("slave/store_syncs", counts.syncs);
        readings.gauge("slave/store_held", counts.held as f64);
        let is_disk_short = store.check_disk_space().is_err();
        readings.gauge("slave/store_refusing", f64::from(u8::from(is_disk_short)));
        let slow = store.slowness().is_some();
        readings.gauge("slave/store_slow", f64::from(u8::from(slow)));
    });
}

/// Registers two gauges: whether tasks' access to devices is restricted, and whether eBPF enforces
/// the restriction. Both are absent until the containerizer has determined this.
pub(crate) fn register_device_guard(metrics: &Metrics, containers: Containerizer) {
    metrics.source(move |readings| {
        let Some(guard) = containers.device_guard() else { return };
        let as_gauge = |flag: bool| f64::from(u8::from(flag));
        readings.gauge("slave/devices_guarded", as_gauge(guard != DeviceGuard::Unguarded));
        readings.gauge("slave/devices_guarded_by_ebpf", as_gauge(guard == DeviceGuard::Ebpf));
    });
}

/// Registers the metrics for failed container destructions and for fetches. `cached_bytes` returns
/// the size of the fetcher cache.
pub(crate) fn register_containers(
    metrics: &Metrics,
    destroy_errors: Counter,
    fetches: Fetches,
    cached_bytes: impl Fn() -> u64 + Send + Sync + 'static,
) {
    metrics.source(move |readings| {
        let errors = destroy_errors.get();
        readings.counter("containerizer/mesos/container_destroy_errors", errors);
        let Fetches { succeeded, failed } = &fetches;
        readings.counter("containerizer/fetcher/task_fetches_succeeded", succeeded.get());
        readings.counter("containerizer/fetcher/task_fetches_failed", failed.get());
        // Always zero: the cache has no fixed capacity, because it shares the free disk space with
        // images.
        readings.gauge("containerizer/fetcher/cache_size_total_bytes", 0.0);
        readings.gauge("containerizer/fetcher/cache_size_used_bytes", cached_bytes() as f64);
    });
}

/// Registers the metrics for HTTP connections.
pub(crate) fn register_port(metrics: &Metrics, limiter: ConnectionLimiter) {
    metrics.source(move |readings| {
        readings.gauge("slave/http_connections", limiter.open() as f64);
        readings.counter("slave/http_connections_refused", limiter.refused());
        readings.counter("slave/http_connections_displaced", limiter.evicted());
        readings.counter("slave/http_connections_overdue", limiter.timed_out());
    });
}

fn read_view(view: &View, readings: &mut Readings) {
    let counts = view.counts();
    readings.gauge("slave/registered", f64::from(u8::from(counts.registered)));
    readings.gauge("slave/frameworks_active", counts.frameworks as f64);

    let mut set_task_gauge = |name: &str, states: &[TaskState]| {
        let tasks = states.iter().filter_map(|state| counts.tasks.get(state)).sum::<usize>();
        readings.gauge(name, tasks as f64);
    };
    for (state, name) in ACTIVE_STATES {
        set_task_gauge(name, &[state]);
    }

    let executors = &counts.executors;
    readings.gauge("slave/executors_registering", executors.registering as f64);
    readings.gauge("slave/executors_running", executors.running as f64);
    readings.gauge("slave/executors_terminating", executors.terminating as f64);

    for name in &RESOURCES {
        let amount = |quantities: &Quantities| quantities.get(name).to_f64();
        let total = amount(&counts.total);
        let used = amount(&counts.used);
        readings.gauge(format!("slave/{name}_total"), total);
        readings.gauge(format!("slave/{name}_used"), used);
        let percent = if total > 0.0 { used / total } else { 0.0 };
        readings.gauge(format!("slave/{name}_percent"), percent);
    }
}

fn read_lending(Statistics { pool, borrowed, .. }: &Statistics, readings: &mut Readings) {
    for (name, total, used) in [
        ("cpus", pool.cpus.to_f64(), borrowed.cpus.to_f64()),
        ("mem", pool.mem_mb.to_f64(), borrowed.mem_mb.to_f64()),
        ("disk", 0.0, 0.0),
        ("gpus", 0.0, 0.0),
    ] {
        readings.gauge(format!("slave/{name}_revocable_total"), total);
        readings.gauge(format!("slave/{name}_revocable_used"), used);
        readings.gauge(
            format!("slave/{name}_revocable_percent"),
            if total > 0.0 { used / total } else { 0.0 },
        );
    }
}

fn read_sandboxes(sandboxes: &Sandboxes, readings: &mut Readings) {
    let removals = sandboxes.removals();
    readings.gauge("gc/path_removals_pending", removals.pending as f64);
    readings.counter("gc/path_removals_succeeded", removals.succeeded);
    readings.counter("gc/path_removals_failed", removals.failed);
    let age = sandboxes.allowed_age().as_secs_f64();
    readings.gauge("slave/executor_directory_max_allowed_age_secs", age);
}

fn read_statistics(statistics: &Statistics, readings: &mut Readings) {
    read_lending(statistics, readings);
    let ended = |state| statistics.tasks_ended.get(&state).copied().unwrap_or_default();
    for (state, name) in TERMINAL_STATES {
        readings.counter(name, ended(state));
    }

    for (name, value) in [
        ("slave/container_launch_errors", statistics.container_launch_errors),
        ("slave/valid_status_update_acknowledgements", statistics.acknowledgements_valid),
        ("slave/invalid_status_update_acknowledgements", statistics.acknowledgements_invalid),
        ("slave/executors_terminated", statistics.executors_ended),
        ("slave/valid_status_updates", statistics.updates_valid),
        ("slave/invalid_status_updates", statistics.updates_invalid),
        ("slave/valid_framework_messages", statistics.messages_valid),
        ("slave/invalid_framework_messages", statistics.messages_invalid),
        ("slave/executors_preempted", statistics.evictions),
        ("slave/qos_evictions", statistics.qos_evictions),
        ("slave/qos_throttles", statistics.qos_throttles),
        ("slave/launches", statistics.launches),
        ("slave/launches_repeated", statistics.launches_repeated),
        ("slave/registrations", statistics.registrations),
        ("slave/health_checks", statistics.health_checks),
        ("slave/health_checks_failed", statistics.health_checks_failed),
        ("slave/checks", statistics.checks),
        ("slave/checks_failed", statistics.checks_failed),
        ("slave/checks_unavailable", statistics.checks_unavailable),
    ] {
        readings.counter(name, value);
    }
    readings.gauge("slave/recovery_errors", statistics.recovery_errors as f64);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn provides_metrics_that_mesos_exporters_read() {
        let metrics = Metrics::new();
        metrics.source(|readings| read_statistics(&Statistics::default(), readings));
        let errors = Counter::default();
        let fetches = Fetches::default();
        register_containers(&metrics, errors.clone(), fetches.clone(), || 7);

        errors.inc();
        fetches.succeeded.add(3);
        fetches.failed.add(2);
        let snapshot = metrics.snapshot();
        for (name, value) in [
            ("slave/cpus_revocable_total", 0.0),
            ("slave/mem_revocable_used", 0.0),
            ("slave/gpus_revocable_percent", 0.0),
            ("slave/disk_revocable_total", 0.0),
            ("slave/executors_preempted", 0.0),
            ("containerizer/mesos/container_destroy_errors", 1.0),
            ("containerizer/fetcher/task_fetches_succeeded", 3.0),
            ("containerizer/fetcher/task_fetches_failed", 2.0),
            ("containerizer/fetcher/cache_size_total_bytes", 0.0),
            ("containerizer/fetcher/cache_size_used_bytes", 7.0),
        ] {
            assert_eq!(snapshot.get(name), Some(&value), "{name}");
        }
    }
}
