//! Control groups: one new cgroup per container run, in every hierarchy that the machine has.
//!
//! One interface covers two layouts. On a **unified** machine (cgroup v2 only) a container has one
//! directory, `<mount>/<root>/<container>`. On a **hybrid** machine the controllers live in v1
//! hierarchies and a container has one directory in each of them and, if the v2 tree is mounted,
//! one in that tree. The v2 tree then has no controllers, but it reports when a container is empty
//! and can kill all its processes with one write.
//!
//! - [`CgroupMounts`] describes the machine's hierarchies, detected once at startup.
//! - [`Cgroups`] is the agent's root in each hierarchy; it creates, finds and lists container
//!   groups.
//! - [`RevocableRoot`] is a second root with the lowest CPU priority, if the agent lends.
//! - [`ContainerCgroup`] sets one container's limits, reads its usage, kills its processes and
//!   removes its cgroups.
//! - The v1 devices controller is used only if eBPF cannot control devices
//!   ([`Cgroups::guard_devices`]).
//! - The I/O controller is used only for containers with I/O limits ([`Cgroups::limit_io`]).
//! - `Freezer` pauses the processes of a container.
//! - [`OomWatch`] reports out-of-memory kills from kernel events.
//!
//! The crate `cgroups-rs` is used for the settings that it handles correctly on both v1 and v2.
//! This module implements the rest: weight conversion, the v2 tree on hybrid machines, swap,
//! out-of-memory events, killing and waiting.
//!
//! Rules that hold everywhere in this module: limits are in place before any process enters;
//! a group that was killed is never used again; nothing outside the agent's roots is touched.

mod block_io;
mod container;
mod devices;
mod error;
mod files;
mod freezer;
mod kernel_log;
mod limits;
mod mounts;
mod oom;
mod process_limit;
mod revocable;
mod tree;
mod usage;

#[cfg(test)]
mod tests;

pub use container::ContainerCgroup;
pub use error::CgroupError;
pub(crate) use files::watch as watch_descriptor;
pub(crate) use freezer::Freezer;
pub use kernel_log::OomVictim;
pub use limits::{
    CPU_PERIOD_US, CpuLimits, CpuQuota, MIN_CPU_QUOTA_US, MIN_CPU_SHARES, MIN_MEMORY_BYTES,
    MemoryLimits, weight_of_shares,
};
pub use mounts::{CgroupMounts, Controller, DetectError, Hierarchy, Layout, Version};
pub use oom::{OomReport, OomWatch};
pub(crate) use process_limit::RefusedForks;
pub use revocable::{REVOCABLE_SUFFIX, RevocableRoot};
pub use tree::Cgroups;
pub use usage::{CpuUsage, MemoryUsage, Usage};
