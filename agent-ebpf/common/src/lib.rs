//! Types shared by the agent and its eBPF programs: map keys, map values and events.
//!
//! - [`Task`], [`Ports`], [`DeviceKey`]: state and permissions of a task;
//! - [`PortSet`]: ports of daemons, or ports that the agent offers;
//! - [`Counters`], [`Delays`]: per-CPU statistics of a task;
//! - [`Slot`], [`Backend`], [`ClusterNetwork`], [`AddressFilter`]: stable addresses;
//! - [`Resolver`]: a task's DNS server;
//! - [`Hop`]: a destination of the fast path, which is never pinned;
//! - [`Event`]: an entry of a ring buffer.
//!
//! A task is identified by the id of its v2 cgroup one level below the agent's root. Nested cgroups
//! that the task creates belong to the same task.
//!
//! Every pinned record is `repr(C)`, has no padding, and is a multiple of 8 bytes long. Increase
//! [`LAYOUT`] when you change a record or the meaning of a field.
#![no_std]

mod addresses;
mod counters;
mod device;
mod event;
mod hop;
mod ports;
mod task;

pub use addresses::{ANY_PORT, AddressFilter, Backend, ClusterNetwork, Resolver, Slot};
pub use counters::{Counters, DELAY_BUCKETS, Delays, Flow, Flows, delay_bucket};
pub use device::{ANY_MINOR, DeviceKey, EVERY_TASK, access, device_kind};
pub use event::{Event, denial, kind};
pub use hop::Hop;
pub use ports::{PortSet, Ports, policy};
pub use task::{
    DENIAL_BURST, DENIAL_INTERVAL_NS, Provenance, Running, Settings, Task, UNKNOWN_PROCESS,
};

/// Version of all records together. Different layouts share only the maps of stable addresses, so
/// rename such a map when you change its records.
pub const LAYOUT: u32 = 1;
