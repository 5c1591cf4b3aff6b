//! Isolators limit what a container may use. Each isolator has one concern, and `--isolation`
//! selects them.
//!
//! [`Isolator`] describes the steps; `docs/checklists/isolator.md` explains how to add an isolator.

mod allowed;
mod confinement;
mod cpu;
mod demand;
mod devices;
mod gpus;
mod isolator;
mod leftover_memory;
mod list;
mod memory;
mod namespaces;
mod pids;
mod plan;
mod plugin;
mod ports;
mod seccomp;
mod selection;

#[cfg(test)]
mod tests;

pub use allowed::{AllowedDevicesError, allowed_device_paths, allowed_devices};
pub use confinement::{
    CapabilitiesError, ConfinementIsolator, DEFAULT_CAPABILITIES, parse_capabilities,
};
pub use cpu::CpuIsolator;
pub use demand::memory_bytes;
pub use demand::{ContainerDemand, DemandError, Limit};
pub use devices::DevicesIsolator;
pub use gpus::GpusIsolator;
pub use isolator::{BoxError, Breach, Isolator};
pub use list::{IsolatorError, Isolators};
pub use memory::{MemoryIsolator, MemoryRank};
pub use namespaces::NamespacesIsolator;
pub use pids::{DEFAULT_PIDS_LIMIT, PidsIsolator};
pub use plan::IsolationPlan;
pub use ports::PortsIsolator;
pub use seccomp::{Profiles, SeccompError, SeccompIsolator, SystemCalls};
pub use selection::{DEFAULT_ISOLATION, IsolationError, IsolationOptions};
