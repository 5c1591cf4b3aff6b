//! Writes container limits. The values match Mesos.
//!
//! A changed CPU quota is read back, because `cgroups-rs` sets it in several steps. For the other
//! values, a successful write is enough. The kernel rounds memory limits down to whole pages.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

use cgroups_rs::fs::MaxValue;
use cgroups_rs::fs::cpu::CpuController;
use cgroups_rs::fs::memory::MemController;
use cgroups_rs::fs::pid::PidController;

use super::{CgroupError, Version, files};

/// CPU quota period, in microseconds.
pub const CPU_PERIOD_US: u64 = 100_000;
/// Minimum CPU quota per period, in microseconds. The kernel rejects a quota below 1 ms.
pub const MIN_CPU_QUOTA_US: u64 = 1_000;
/// Minimum CPU shares that the kernel accepts.
pub const MIN_CPU_SHARES: u64 = 2;
/// Minimum memory limit, as in Mesos; below it not even a shell starts.
pub const MIN_MEMORY_BYTES: u64 = 32 * 1024 * 1024;

/// A hard CPU limit: `quota_us` in each `period_us`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CpuQuota {
    pub quota_us: u64,
    pub period_us: u64,
}

/// CPU weight and quota of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CpuLimits {
    /// CPU weight relative to sibling cgroups, on the scale of cgroup v1: 1024 for one CPU.
    pub shares: u64,
    /// `None` lets the container use all idle CPU time.
    pub quota: Option<CpuQuota>,
}

impl CpuLimits {
    /// Derives shares from `request_millis` and the quota from `limit_millis`, both in thousandths
    /// of a CPU.
    pub fn from_millis(request_millis: u64, limit_millis: Option<u64>) -> Self {
        CpuLimits {
            shares: (request_millis.saturating_mul(1024) / 1000).max(MIN_CPU_SHARES),
            quota: limit_millis.map(|millis| CpuQuota {
                quota_us: (millis.saturating_mul(CPU_PERIOD_US) / 1000).max(MIN_CPU_QUOTA_US),
                period_us: CPU_PERIOD_US,
            }),
        }
    }
}

/// Memory limits, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimits {
    /// The container's memory request. Under memory pressure, v2 protects this amount from reclaim
    /// (`memory.low`), and v1 reclaims memory above this amount first (soft limit).
    pub soft_bytes: u64,
    /// Limit on memory plus swap, enforced by the OOM killer; `None` if unlimited. On v1, TCP
    /// buffers are counted separately and get a limit of the same size.
    pub hard_bytes: Option<u64>,
}

/// Converts v1 shares (2 to 262144) to a v2 weight (1 to 10000).
pub fn weight_of_shares(shares: u64) -> u64 {
    let shares = shares.clamp(MIN_CPU_SHARES, 262_144);
    1 + (shares - 2) * 9_999 / 262_142
}

/// Writes the CPU weight of `limits` to the cgroup `dir`.
pub(super) fn set_cpu_share(
    dir: &Path,
    version: Version,
    limits: &CpuLimits,
) -> Result<(), CgroupError> {
    let (file, share) = match version {
        Version::V1 => ("cpu.shares", limits.shares.min(262_144)),
        Version::V2 => ("cpu.weight", weight_of_shares(limits.shares)),
    };
    files::write(&dir.join(file), &share.to_string())
}

/// Returns the path of the CPU quota file of the new cgroup `dir`, and the text to write to that
/// file.
pub(super) fn cpu_quota(dir: &Path, version: Version, quota: CpuQuota) -> (PathBuf, String) {
    let CpuQuota { quota_us, period_us } = quota;
    match version {
        // The period need not be written: the kernel's default for a new cgroup equals
        // `CPU_PERIOD_US`.
        Version::V1 => (dir.join("cpu.cfs_quota_us"), quota_us.to_string()),
        Version::V2 => (dir.join("cpu.max"), format!("{quota_us} {period_us}")),
    }
}

/// Writes CPU limits into the cgroup `dir`, and reads the quota back.
pub(super) fn set_cpu(dir: &Path, version: Version, limits: &CpuLimits) -> Result<(), CgroupError> {
    set_cpu_share(dir, version, limits)?;

    let cpu = CpuController::new(dir.to_owned(), dir.to_owned(), version == Version::V2);
    let (quota_us, period_us) = match limits.quota {
        Some(quota) => (i64::try_from(quota.quota_us).unwrap_or(i64::MAX), quota.period_us),
        None => (-1, CPU_PERIOD_US),
    };

    let (quota_file, found) = match version {
        Version::V1 => {
            // Write the period first, then the quota that refers to that period.
            let path = dir.join("cpu.cfs_period_us");
            cpu.set_cfs_period(period_us).map_err(|e| write_error(&path, period_us, e))?;
            let path = dir.join("cpu.cfs_quota_us");
            cpu.set_cfs_quota(quota_us).map_err(|e| write_error(&path, quota_us, e))?;
            (path, (cpu.cfs_quota(), cpu.cfs_period()))
        }
        Version::V2 => {
            let path = dir.join("cpu.max");
            cpu.set_cfs_quota_and_period(Some(quota_us), Some(period_us))
                .map_err(|e| write_error(&path, quota_us, e))?;
            (path, (cpu.cfs_quota(), cpu.cfs_period()))
        }
    };

    match found {
        (Ok(quota), Ok(period)) if quota == quota_us && period == period_us => Ok(()),
        (quota, period) => Err(CgroupError::NotApplied {
            path: quota_file,
            wanted: format!("{quota_us} per {period_us}"),
            found: format!("{} per {}", value_or_error(quota), value_or_error(period)),
        }),
    }
}

/// Writes memory limits into the cgroup `dir`.
pub(super) fn set_memory(
    dir: &Path,
    version: Version,
    limits: &MemoryLimits,
) -> Result<(), CgroupError> {
    let memory = MemController::new(dir.to_owned(), dir.to_owned(), version == Version::V2);
    let soft = to_signed_limit(Some(limits.soft_bytes));
    let hard = to_signed_limit(limits.hard_bytes);
    let (soft_file, hard_file) = match version {
        Version::V1 => ("memory.soft_limit_in_bytes", "memory.limit_in_bytes"),
        Version::V2 => ("memory.low", "memory.max"),
    };

    let hard_path = dir.join(hard_file);
    let set_hard = || memory.set_limit(hard).map_err(|e| write_error(&hard_path, hard, e));

    match version {
        Version::V1 => {
            // The kernel rejects a limit on memory plus swap that is below the memory limit. So
            // write the combined limit first when raising the limits, and last when lowering them.
            let set_memsw = || limit_swap(&dir.join("memory.memsw.limit_in_bytes"), hard);
            let is_raising =
                limits.hard_bytes.unwrap_or(u64::MAX) > files::read_number(&hard_path)?;
            if is_raising {
                set_memsw()?;
                set_hard()?;
            } else {
                set_hard()?;
                set_memsw()?;
            }
            limit_tcp(dir, hard)?;
        }
        Version::V2 => {
            set_hard()?;
            // Cgroup v2 has no combined limit for memory plus swap. Disable swap, so that the
            // container cannot exceed its memory limit by swapping.
            if limits.hard_bytes.is_some() {
                limit_swap(&dir.join("memory.swap.max"), 0)?;
            }
        }
    }

    memory.set_soft_limit(soft).map_err(|e| write_error(&dir.join(soft_file), soft, e))
}

/// Writes a limit on swap. The file is missing if the kernel has no swap accounting.
fn limit_swap(path: &Path, bytes: i64) -> Result<(), CgroupError> {
    match files::write_io(path, &bytes.to_string()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(|error| write_error(path, bytes, error)),
    }
}

/// Limits the buffers of TCP sockets, which v1 does not count as memory of the container. Near the
/// limit connections become slower, but no process is killed. The kernel counts only sockets that
/// were opened after the limit was first set.
fn limit_tcp(dir: &Path, bytes: i64) -> Result<(), CgroupError> {
    let path = dir.join("memory.kmem.tcp.limit_in_bytes");
    match files::write_io(&path, &bytes.to_string()) {
        // The kernel was built without TCP memory accounting.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        // The container's TCP buffers already exceed the new limit. Keep the old limit, so that a
        // running container does not fail.
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(()),
        result => result.map_err(|error| write_error(&path, bytes, error)),
    }
}

/// Writes the limit on processes and threads into the cgroup `dir`.
pub(super) fn set_pids(
    dir: &Path,
    version: Version,
    limit: Option<u64>,
) -> Result<(), CgroupError> {
    let path = dir.join("pids.max");
    let value = limit
        .map_or(MaxValue::Max, |limit| MaxValue::Value(i64::try_from(limit).unwrap_or(i64::MAX)));
    let pids = PidController::new(dir.to_owned(), dir.to_owned(), version == Version::V2);
    pids.set_pid_max(value).map_err(|e| write_error(&path, value.to_string(), e))
}

/// Share of the machine's process limit, in eighths, that all containers together may use. The rest
/// is left to the system, so that an administrator can still log in and kill the tasks. To allow
/// more processes, raise `kernel.pid_max` and restart the agent.
const TASKS_EIGHTHS: u64 = 7;

/// Returns the limit on the processes and threads of all containers together. It is a fraction of
/// the smaller of the sysctls `kernel.pid_max` and `kernel.threads-max`.
pub(super) fn total_pids_limit(pid_max: u64, threads_max: u64) -> u64 {
    (pid_max.min(threads_max) / 8 * TASKS_EIGHTHS).max(1)
}

fn to_signed_limit(bytes: Option<u64>) -> i64 {
    bytes.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX))
}

fn write_error(
    path: &Path,
    value: impl ToString,
    cause: impl Error + Send + Sync + 'static,
) -> CgroupError {
    CgroupError::Write { path: path.to_owned(), value: value.to_string(), source: cause.into() }
}

fn value_or_error<T: ToString, E: ToString>(found: Result<T, E>) -> String {
    found.map_or_else(|e| e.to_string(), |value| value.to_string())
}
