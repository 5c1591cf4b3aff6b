//! NVIDIA's control devices, which all GPUs share.

use std::path::Path;

use mezzo_agent_accounting::{Access, Device};

use crate::host::device_node::device_at;

/// Device nodes that a program needs in order to use any NVIDIA GPU, in addition to the node of the
/// GPU itself (NVIDIA's driver documentation, "Device files").
const CONTROL_NODES: [&str; 4] =
    ["/dev/nvidiactl", "/dev/nvidia-uvm", "/dev/nvidia-uvm-tools", "/dev/nvidia-modeset"];

/// Returns the control devices that currently exist. Called at each launch, because the driver
/// creates some nodes on demand.
pub fn control_devices() -> Vec<Device> {
    CONTROL_NODES
        .iter()
        .filter_map(|path| device_at(Path::new(path), Access::READ_WRITE).ok())
        .collect()
}
