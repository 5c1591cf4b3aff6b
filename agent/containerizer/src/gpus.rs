//! GPU discovery and assignment.
//!
//! - [`discover`] builds an [`Inventory`] from NVML or from `--gpu-devices`.
//! - [`Gpus`] assigns each GPU to one container at a time.
//! - `cdi` and `driver_files` bring the host's driver into a container with an image.
//!
//! The `gpus` isolator gives containers access to their GPUs.

mod assignments;
mod cdi;
mod control;
mod discover;
mod driver_files;
mod handle;
mod inventory;
mod named;
mod nvml;

#[cfg(test)]
mod tests;

pub use crate::host::device_node::NodeError;
pub use assignments::NotEnoughGpus;
pub(crate) use cdi::CdiSelection;
pub use control::control_devices;
pub use discover::{DiscoverError, GpuOptions, discover};
pub(crate) use driver_files::DriverFiles;
pub use handle::Gpus;
pub use inventory::{Gpu, Inventory, Vendor};
pub use named::GpuDevicesError;
