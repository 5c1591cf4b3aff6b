//! Events that the programs send to the agent.

/// Kinds of events, with the meaning of [`Event::values`].
pub mod kind {
    /// A task was denied a port. The values are
    /// `[operation, protocol number, port or 0, address family]`, where the operation is a constant
    /// of [`denial`](super::denial).
    pub const PORT_DENIED: u32 = 1;
    /// A task was denied a device. The values are `[device kind, major, minor, access bits]`.
    pub const DEVICE_DENIED: u32 = 2;
    /// The OOM killer killed the event's process. The values are the memory of that process in
    /// pages: `[anonymous, file, shared, total virtual]`.
    pub const OOM_KILL: u32 = 3;
    /// The first process of a container ended. The values are `[wait status, 0, 0, 0]`.
    pub const FIRST_EXIT: u32 = 4;
}

/// Socket operations that can violate the port policy.
pub mod denial {
    /// The task called `bind` with an explicit port.
    pub const BIND: u64 = 1;
    /// The task called `bind` with port 0, and the kernel chose the reported port.
    pub const BIND_EPHEMERAL: u64 = 2;
    /// The task called `listen` on an unbound socket; the kernel had not chosen a port yet.
    pub const LISTEN: u64 = 3;
}

/// An entry of a ring buffer: a denied access, an OOM kill or an exit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct Event {
    /// Id of the task's cgroup.
    pub task: u64,
    /// `CLOCK_MONOTONIC`, in nanoseconds.
    pub time_ns: u64,
    /// One of [`kind`].
    pub kind: u32,
    /// Pid in the host's namespace.
    pub process: u32,
    /// Command name of the process, padded with zeros.
    pub command: [u8; 16],
    /// 1 if the operation was blocked, 0 if it was only observed.
    pub enforced: u64,
    /// Details; see [`kind`].
    pub values: [u64; 4],
}
