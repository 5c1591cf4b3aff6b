//! Per-task, per-CPU and global state of the programs.

/// Burst size of a task's denial reports.
pub const DENIAL_BURST: u64 = 64;

/// Interval in nanoseconds between denial reports after a burst.
pub const DENIAL_INTERVAL_NS: u64 = 10_000_000;

/// Placeholder pid for a task that was already running when it was registered.
pub const UNKNOWN_PROCESS: u32 = u32::MAX;

/// State of one task that all CPUs share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct Task {
    /// Host pid of the first process that called `exec`; 0 before that, or [`UNKNOWN_PROCESS`].
    pub first_process: u32,
    /// 1 if the task may use only the devices in the device map.
    pub guard_devices: u32,
    /// Rate limiter for denial reports: the theoretical arrival time of the generic cell rate
    /// algorithm, in `CLOCK_MONOTONIC` nanoseconds.
    pub reported_until_ns: u64,
}

/// Identifies the programs that use these maps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct Provenance {
    /// SHA-256 of the object that the programs came from; zeros while they are being replaced.
    pub object: [u8; 32],
    /// Id of the cgroup that the programs are attached to.
    pub root: u64,
    /// [`LAYOUT`](crate::LAYOUT).
    pub layout: u32,
    /// Depth of the tasks' cgroups in the v2 tree.
    pub level: u32,
}

/// Settings that can change while the programs run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct Settings {
    /// 1 if run-queue delays are also recorded as histograms.
    pub delays: u32,
    /// Padding; always zero.
    pub reserved: u32,
}

/// The thread that is running on one CPU.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct Running {
    /// Address of the current thread, or 0 if unknown. Detects stale entries after a program was
    /// replaced or paused.
    pub thread: u64,
    /// Time at which the thread was scheduled.
    pub since_ns: u64,
    /// The thread's total run-queue delay before this slice.
    pub waited_before_ns: u64,
}
