//! GPU discovery and assignment.
//!
//! - [`discover`] builds an [`Inventory`] from NVML or from `--gpu-devices`.
//! - [`Gpus`] assigns each GPU to one container at a time.
//! - `cdi` and `driver_files` bring the host's driver into a container with an image.
//!
//! The `gpus` isolator gives containers access to their GPUs.
//!
//! `--resources=gpus:N` offers the first N GPUs, and a GPU that is partitioned with MIG counts as
//! one GPU. Unreserved GPUs may come and go between starts, but a missing reserved GPU keeps the
//! agent from starting. A task finds its GPUs in `MEZZO_GPUS` and `MEZZO_GPU_DEVICES`, and CUDA
//! numbers them from 0.
//!
//! Opening another GPU fails with `EPERM`. The devices controller of cgroup v1 counts no denials,
//! and applies a change of `--allowed-devices` only to new tasks. Without that controller and
//! without eBPF, access is unrestricted.
//!
//! The kernel checks access only when a process opens a device. So a task can pass an open GPU to
//! another process, and a custom executor must close a GPU before it reports the task's end.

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
