//! Reads a container's resource usage from its cgroups.

use std::path::Path;

use super::{CgroupError, Version, files};
use crate::host::memory::MemoryPool;

/// Unit of user and system time on v1. USER_HZ is 100 on all supported architectures.
const TICK_NS: u64 = 10_000_000;

/// A usage sample. A field is `None` if its controller is not in use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub cpu: Option<CpuUsage>,
    pub memory: Option<MemoryUsage>,
    /// Number of processes and threads.
    pub pids: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuUsage {
    /// CPU time of all processes that ever were in the container, in nanoseconds.
    pub total_ns: u64,
    /// User and system time, sampled by ticks. The sum may differ from `total_ns`.
    pub user_ns: u64,
    pub system_ns: u64,
    /// Number of periods in which the container ran, number of throttled periods, and total
    /// throttled time.
    pub periods: u64,
    pub throttled_periods: u64,
    pub throttled_ns: u64,
}

/// Memory usage in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUsage {
    /// Current and peak usage, including the page cache.
    pub bytes: u64,
    pub peak_bytes: u64,
    /// Breakdown of `bytes`: anonymous memory, page cache, mapped page cache, and unevictable
    /// memory.
    pub anon_bytes: u64,
    pub cache_bytes: u64,
    pub mapped_bytes: u64,
    pub unevictable_bytes: u64,
    /// All memory but the caches that the kernel can drop. Includes shared memory, and the kernel's
    /// memory for pipes, sockets and page tables.
    pub unreclaimable_bytes: u64,
    pub swap_bytes: u64,
    /// TCP socket buffers. Included in `bytes` on v2, but not on v1.
    pub tcp_bytes: u64,
    /// Current hard and soft limits; `u64::MAX` means unlimited.
    pub limit_bytes: u64,
    pub soft_limit_bytes: u64,
}

pub(super) fn read_cpu(dir: &Path, version: Version, usage: &mut Usage) -> Result<(), CgroupError> {
    let stat = files::read(&dir.join("cpu.stat"))?;
    let usage = usage.cpu.get_or_insert_default();
    usage.periods = files::keyed_value(&stat, "nr_periods");
    usage.throttled_periods = files::keyed_value(&stat, "nr_throttled");
    match version {
        Version::V1 => usage.throttled_ns = files::keyed_value(&stat, "throttled_time"),
        Version::V2 => {
            usage.throttled_ns = files::keyed_value(&stat, "throttled_usec").saturating_mul(1000);
            usage.total_ns = files::keyed_value(&stat, "usage_usec").saturating_mul(1000);
            usage.user_ns = files::keyed_value(&stat, "user_usec").saturating_mul(1000);
            usage.system_ns = files::keyed_value(&stat, "system_usec").saturating_mul(1000);
        }
    }
    Ok(())
}

pub(super) fn read_cpuacct(dir: &Path, usage: &mut Usage) -> Result<(), CgroupError> {
    let total_ns = files::read_number(&dir.join("cpuacct.usage"))?;
    let stat = files::read(&dir.join("cpuacct.stat"))?;
    let usage = usage.cpu.get_or_insert_default();
    usage.total_ns = total_ns;
    usage.user_ns = files::keyed_value(&stat, "user").saturating_mul(TICK_NS);
    usage.system_ns = files::keyed_value(&stat, "system").saturating_mul(TICK_NS);
    Ok(())
}

pub(super) fn read_memory(
    dir: &Path,
    version: Version,
    usage: &mut Usage,
) -> Result<(), CgroupError> {
    let stat = files::read(&dir.join("memory.stat"))?;
    let sum = |keys: &[&str]| keys.iter().map(|key| files::keyed_value(&stat, key)).sum::<u64>();
    let usage = usage.memory.get_or_insert_default();

    match version {
        Version::V1 => {
            usage.bytes = files::read_number(&dir.join("memory.usage_in_bytes"))?;
            usage.peak_bytes = files::read_number(&dir.join("memory.max_usage_in_bytes"))?;
            usage.anon_bytes = files::keyed_value(&stat, "total_rss");
            usage.cache_bytes = files::keyed_value(&stat, "total_cache");
            usage.mapped_bytes = files::keyed_value(&stat, "total_mapped_file");
            usage.unevictable_bytes = files::keyed_value(&stat, "total_unevictable");
            usage.swap_bytes = files::keyed_value(&stat, "total_swap");
            // Some kernels are built without TCP memory accounting.
            let tcp = files::read_number(&dir.join("memory.kmem.tcp.usage_in_bytes"));
            usage.tcp_bytes = tcp.unwrap_or(0);
            let caches = sum(&["total_active_file", "total_inactive_file"]);
            usage.unreclaimable_bytes = usage.bytes.saturating_sub(caches) + usage.tcp_bytes;
            usage.limit_bytes = limit(dir, "memory.limit_in_bytes")?;
            usage.soft_limit_bytes = limit(dir, "memory.soft_limit_in_bytes")?;
        }
        Version::V2 => {
            usage.bytes = files::read_number(&dir.join("memory.current"))?;
            // `memory.peak` came with Linux 5.19.
            usage.peak_bytes = files::read_number(&dir.join("memory.peak")).unwrap_or(usage.bytes);
            usage.anon_bytes = files::keyed_value(&stat, "anon");
            usage.cache_bytes = files::keyed_value(&stat, "file");
            usage.mapped_bytes = files::keyed_value(&stat, "file_mapped");
            usage.unevictable_bytes = files::keyed_value(&stat, "unevictable");
            // Without swap accounting there is no such file.
            usage.swap_bytes = files::read_number(&dir.join("memory.swap.current")).unwrap_or(0);
            usage.tcp_bytes = files::keyed_value(&stat, "sock");
            let caches = sum(&["active_file", "inactive_file", "slab_reclaimable"]);
            usage.unreclaimable_bytes = usage.bytes.saturating_sub(caches);
            usage.limit_bytes = limit(dir, "memory.max")?;
            // `memory.low` protects the requested memory; it corresponds to the v1 soft limit.
            usage.soft_limit_bytes = limit(dir, "memory.low")?;
        }
    }
    Ok(())
}

/// Returns the bytes of shared memory (tmpfs files, memfds, System V segments) in the cgroup `dir`
/// and below it. Removed child cgroups count too.
pub(super) fn shared_memory(dir: &Path, version: Version) -> Result<u64, CgroupError> {
    let key = match version {
        Version::V1 => "total_shmem",
        Version::V2 => "shmem",
    };
    Ok(files::keyed_value(&files::read(&dir.join("memory.stat"))?, key))
}

/// Returns the bytes that the kernel cannot reclaim without swap, in the cgroup `dir` and below it.
pub(super) fn unreclaimable_memory(dir: &Path, version: Version) -> Result<u64, CgroupError> {
    let mut usage = Usage::default();
    read_memory(dir, version, &mut usage)?;
    Ok(usage.memory.unwrap_or_default().unreclaimable_bytes)
}

/// Returns the memory of the cgroup `dir` and of its ancestors, as far as they have limits.
pub(super) fn memory_pools(dir: &Path, version: Version) -> Vec<MemoryPool> {
    let file = match version {
        Version::V1 => "memory.limit_in_bytes",
        Version::V2 => "memory.max",
    };

    let mut pools = Vec::new();
    for dir in dir.ancestors() {
        // The file is missing beyond the top of the hierarchy.
        let Ok(total_bytes) = limit(dir, file) else { break };
        if total_bytes != u64::MAX
            && let Ok(used) = unreclaimable_memory(dir, version)
        {
            let available_bytes = total_bytes.saturating_sub(used);
            pools.push(MemoryPool { total_bytes, available_bytes });
        }
    }
    pools
}

/// Reads a limit, and maps the kernel's values for "unlimited" to `u64::MAX`.
fn limit(dir: &Path, file: &str) -> Result<u64, CgroupError> {
    let bytes = files::read_number(&dir.join(file))?;
    Ok(if bytes < 1 << 62 { bytes } else { u64::MAX })
}

pub(super) fn read_pids(dir: &Path, usage: &mut Usage) -> Result<(), CgroupError> {
    usage.pids = Some(files::read_number(&dir.join("pids.current"))?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_of_the_kernel_is_unreclaimable() {
        let stat = "anon 10\nshmem 20\nsock 300\nslab_unreclaimable 400\nslab_reclaimable 70\n\
                    active_file 100\ninactive_file 100\n";
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("memory.stat", stat),
            ("memory.current", "1000"),
            ("memory.max", "max"),
            ("memory.low", "0"),
        ] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        assert_eq!(unreclaimable_memory(dir.path(), Version::V2).unwrap(), 730);
    }
}
