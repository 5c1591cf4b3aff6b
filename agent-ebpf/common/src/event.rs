//! Events that the programs send to the agent.

/// Kinds of events, with the meaning of [`Event::values`].
pub mod kind {
    /// A port was refused: `[one of denial, protocol number, port or 0, address family]`.
    pub const PORT_DENIED: u32 = 1;
    /// A device was refused: `[kind, major, minor, access]`.
    pub const DEVICE_DENIED: u32 = 2;
    /// The kernel killed a process for lack of memory; the process of the event is the victim:
    /// `[anonymous, file, shared memory, total virtual]`, all in pages.
    pub const OOM_KILL: u32 = 3;
    /// The first process of a container ended: `[wait status, 0, 0, 0]`.
    pub const FIRST_EXIT: u32 = 4;
}

/// The operation that was denied a port.
pub mod denial {
    /// The task called `bind` with an explicit port.
    pub const BIND: u64 = 1;
    /// The task called `bind` with port 0, and the kernel chose the reported port.
    pub const BIND_EPHEMERAL: u64 = 2;
    /// The task called `listen` on an unbound socket; the kernel had not chosen a port yet.
    pub const LISTEN: u64 = 3;
}

/// One event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct Event {
    /// The task's cgroup.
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
