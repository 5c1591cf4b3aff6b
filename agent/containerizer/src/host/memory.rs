//! The host's memory.

/// The memory of the machine, or of a cgroup with a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryPool {
    pub(crate) total_bytes: u64,
    /// Memory that is free, or that the kernel can reclaim without swap.
    pub(crate) available_bytes: u64,
}

impl MemoryPool {
    pub(crate) fn of_machine() -> Option<Self> {
        let meminfo = std::fs::read_to_string("/proc/meminfo").ok()?;
        Some(MemoryPool {
            total_bytes: kib(&meminfo, "MemTotal:")? << 10,
            available_bytes: kib(&meminfo, "MemAvailable:")? << 10,
        })
    }
}

/// Returns `MemTotal` in MB from the text of `/proc/meminfo`.
pub fn memory_mb(meminfo: &str) -> Option<u64> {
    Some(kib(meminfo, "MemTotal:")? / 1024)
}

fn kib(meminfo: &str, key: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix(key))?;
    line.trim().strip_suffix("kB")?.trim().parse().ok()
}
