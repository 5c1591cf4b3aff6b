//! Prometheus metrics for the resource usage of running tasks, labeled by framework, executor, task
//! and role.

use mezzo_agent_accounting::Feature;
use mezzo_agent_containerizer::accounts::Totals;
use mezzo_telemetry::{Families, Labels, Metrics};

use super::disks;
use super::kernel::{self, MetricScope};
use crate::meter::{Features, Meter, Reading};

/// Registers the usage of each running task, the totals including ended tasks, and the status of
/// eBPF features.
pub(crate) fn register(metrics: &Metrics, meter: Meter) {
    metrics.family_source(move |families| {
        let (readings, totals) = meter.measure_all();
        let enabled = &readings.features.enabled;
        for reading in &readings.tasks {
            let labels = Labels::new([
                ("framework", reading.target.framework.as_str()),
                // A command task has no separate executor, so its task id is the executor id.
                ("executor", reading.target.task.as_str()),
                ("task", reading.target.task.as_str()),
                ("role", &reading.target.role),
            ]);
            add_cgroup_metrics(families, &labels, reading);
            disks::add_task(families, &labels, &reading.statistics);
            if let Some(count) = reading.statistics.net_denied_connections {
                families.counter("task_denied_connections", &labels, count as f64);
            }
            if let Some(usage) = &reading.kernel {
                kernel::add(families, MetricScope::Task, &labels, usage, enabled);
            }
        }

        let no_labels = Labels::default();
        kernel::add(families, MetricScope::AllTasks, &no_labels, &totals.usage, enabled);
        add_ebpf_metrics(families, &readings.features, &totals);
    });
}

/// Adds the metrics about eBPF accounting itself.
fn add_ebpf_metrics(families: &mut Families, features: &Features, totals: &Totals) {
    let no_labels = Labels::default();
    for feature in Feature::ALL {
        let is_enabled = f64::from(u8::from(features.enabled.contains(&feature)));
        families.gauge("ebpf_feature", &no_labels.with([("feature", feature.name())]), is_enabled);
    }
    families.gauge("ebpf_entries", &no_labels, totals.entries as f64);
    families.gauge("ebpf_capacity", &no_labels, totals.capacity as f64);
    families.counter("ebpf_departures", &no_labels, totals.removed_containers as f64);
    for (kind, lost) in [("denial", totals.lost.denials), ("ending", totals.lost.endings)] {
        families.counter("ebpf_events_lost", &no_labels.with([("kind", kind)]), lost as f64);
    }
}

/// Adds the metrics of the cgroup controllers that are in use.
fn add_cgroup_metrics(families: &mut Families, labels: &Labels, reading: &Reading) {
    if let Some(cpu) = &reading.usage.cpu {
        let seconds = |ns: u64| ns as f64 / 1e9;
        for (name, value) in [
            ("task_cpu_seconds", seconds(cpu.total_ns)),
            ("task_cpu_throttled_seconds", seconds(cpu.throttled_ns)),
            ("task_cpu_periods", cpu.periods as f64),
            ("task_cpu_throttled_periods", cpu.throttled_periods as f64),
        ] {
            families.counter(name, labels, value);
        }
    }

    if let Some(memory) = &reading.usage.memory {
        let limit = match memory.limit_bytes {
            u64::MAX => f64::INFINITY,
            bytes => bytes as f64,
        };
        for (name, value) in [
            ("task_memory_bytes", memory.bytes as f64),
            ("task_memory_peak_bytes", memory.peak_bytes as f64),
            ("task_memory_anon_bytes", memory.anon_bytes as f64),
            ("task_memory_cache_bytes", memory.cache_bytes as f64),
            ("task_memory_swap_bytes", memory.swap_bytes as f64),
            ("task_memory_limit_bytes", limit),
        ] {
            families.gauge(name, labels, value);
        }
    }

    if let Some(pids) = reading.usage.pids {
        families.gauge("task_threads", labels, pids as f64);
    }
    families.gauge("task_cpus_requested", labels, reading.target.cpus);
    families.gauge("task_cpus_limit", labels, reading.target.cpus_limit.unwrap_or(f64::INFINITY));
}
