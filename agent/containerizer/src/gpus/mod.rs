//! GPU discovery and assignment.
//!
//! - [`discover`] builds an [`Inventory`] from NVML or from `--gpu-devices`.
//! - [`Gpus`] assigns each GPU to one container at a time.
//!
//! The `gpus` isolator gives containers access to their GPUs.

mod control;
mod discover;
mod handle;
mod holdings;
mod inventory;
mod named;
mod nvml;

#[cfg(test)]
mod tests;

pub use crate::host::device_node::NodeError;
pub use control::control_devices;
pub use discover::{DiscoverError, GpuOptions, discover};
pub use handle::Gpus;
pub use holdings::TooFew;
pub use inventory::{Gpu, Inventory, Maker};
pub use named::NamedError;
