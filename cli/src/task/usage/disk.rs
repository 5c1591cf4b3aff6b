//! Disk space of one task and its persistent volumes.

use mezzo_sdk::v1::ResourceStatistics;
use serde::Serialize;

use crate::task::usage::amount::{absent, bytes};
use crate::task::usage::figures::Figure;

/// The JSON form. A usage is null until the agent has measured it.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct DiskSpace {
    disk_used_bytes: Option<u64>,
    disk_limit_bytes: Option<u64>,
    volumes: Vec<VolumeSpace>,
}

#[derive(Debug, Clone, Serialize)]
struct VolumeSpace {
    name: String,
    used_bytes: Option<u64>,
    limit_bytes: Option<u64>,
}

impl DiskSpace {
    pub(crate) fn new(statistics: &ResourceStatistics) -> Self {
        let volumes = statistics.disk_statistics.iter().filter_map(|disk| {
            let name = disk.persistence.as_ref()?.id.clone();
            Some(VolumeSpace { name, used_bytes: disk.used_bytes, limit_bytes: disk.limit_bytes })
        });
        let ResourceStatistics { disk_used_bytes, disk_limit_bytes, .. } = *statistics;
        DiskSpace { disk_used_bytes, disk_limit_bytes, volumes: volumes.collect() }
    }

    pub(crate) fn lines(&self) -> impl Iterator<Item = Figure> {
        let volumes = self.volumes.iter().map(|volume| {
            line(&format!("volume {}", volume.name), volume.used_bytes, volume.limit_bytes)
        });
        [line("disk space", self.disk_used_bytes, self.disk_limit_bytes)].into_iter().chain(volumes)
    }
}

fn line(name: &str, used: Option<u64>, limit: Option<u64>) -> Figure {
    let limit = limit.map(|limit| format!(" of {}", bytes(limit))).unwrap_or_default();
    Figure::new(name, used.map_or_else(absent, bytes) + &limit)
}
