//! Types shared by the agent and its eBPF programs: map keys, map values and events.
//!
//! - [`Task`], [`Ports`], [`DeviceKey`]: state and permissions of a task;
//! - [`PortSet`]: ports of daemons, or ports that the agent offers;
//! - [`Counters`], [`Delays`]: per-CPU statistics of a task;
//! - [`Event`]: an entry of a ring buffer.
//!
//! A task is identified by the id of its v2 cgroup one level below the agent's root. Nested cgroups that the task
//! creates belong to the same task.
//!
//! Every record is `repr(C)`, has no padding, and is a multiple of 8 bytes long. Increase [`LAYOUT`] when you change a
//! record or the meaning of a field.
#![no_std]

mod counters;
mod device;
mod event;
mod ports;
mod task;

pub use counters::{Counters, DELAY_BUCKETS, Delays, Flow, Flows, delay_bucket};
pub use device::{ANY_MINOR, DeviceKey, EVERY_TASK, access, device_kind};
pub use event::{Event, denial, kind};
pub use ports::{PortSet, Ports, policy};
pub use task::{
    DENIAL_BURST, DENIAL_INTERVAL_NS, Provenance, Running, Settings, Task, UNKNOWN_PROCESS,
};

/// Version of all records together. Maps of different layouts are never shared.
pub const LAYOUT: u32 = 1;
