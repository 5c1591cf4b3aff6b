//! Prometheus metrics for disk isolation.

use std::sync::Arc;

use mezzo_agent_containerizer::disks::Disks;
use mezzo_proto::v1::ResourceStatistics;
use mezzo_telemetry::{Families, Labels, Metrics};

/// Registers the method of each file system, the usage of each volume, and the number of evictions.
pub(crate) fn register(metrics: &Metrics, disks: Arc<Disks>) {
    let evictions = disks.evictions().clone();
    metrics.source(move |readings| readings.counter("slave/disk_evictions", evictions.get()));

    metrics.family_source(move |families| {
        for (path, has_quotas) in disks.methods() {
            let labels = Labels::new([("path", &*path.to_string_lossy())]);
            families.gauge("disk_project_quotas", &labels, f64::from(u8::from(has_quotas)));
        }

        for volume in disks.volumes() {
            let kind = if volume.resource.is_some() { "persistent" } else { "named" };
            let labels =
                Labels::new([("kind", kind), ("role", &volume.role), ("volume", &volume.name)]);
            families.gauge("volume_size_bytes", &labels, or_infinity(volume.size_bytes));
            if let Some(bytes) = volume.used_bytes {
                families.gauge("volume_used_bytes", &labels, bytes as f64);
            }
        }
    });
}

pub(super) fn add_task(families: &mut Families, labels: &Labels, statistics: &ResourceStatistics) {
    families.gauge("task_disk_limit_bytes", labels, or_infinity(statistics.disk_limit_bytes));
    if let Some(bytes) = statistics.disk_used_bytes {
        families.gauge("task_disk_bytes", labels, bytes as f64);
    }
}

fn or_infinity(limit: Option<u64>) -> f64 {
    limit.map_or(f64::INFINITY, |bytes| bytes as f64)
}
