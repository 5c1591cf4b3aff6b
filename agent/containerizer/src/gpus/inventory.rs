//! The list of a machine's GPUs.

use std::path::{Path, PathBuf};

use mezzo_agent_accounting::{Access, Device, DeviceKind};

use crate::host::device_node::device_at;

/// The GPU's vendor, as far as known. Determines the environment variables that announce the GPU to
/// a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vendor {
    /// Detected by NVML, so CUDA and NVIDIA's container tools understand the GPU's id.
    Nvidia,
    /// Listed in `--gpu-devices`; could be from any vendor.
    Unknown,
}

/// One GPU.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gpu {
    /// The NVML UUID (`GPU-…`), or the node's path for a GPU from `--gpu-devices`. Stable across
    /// restarts.
    pub id: String,
    /// Device node, such as `/dev/nvidia0`.
    pub path: PathBuf,
    pub device: Device,
    pub vendor: Vendor,
}

/// Major number of NVIDIA's GPUs (Linux, `Documentation/admin-guide/devices.txt`).
const NVIDIA_MAJOR: u32 = 195;

impl Gpu {
    /// Returns whether the GPU uses NVIDIA's driver, however it was discovered.
    pub fn is_nvidia(&self) -> bool {
        self.vendor == Vendor::Nvidia
            || (self.device.kind == DeviceKind::Character && self.device.major == NVIDIA_MAJOR)
    }
}

/// The GPUs of a machine, in assignment order. Ids and devices are unique.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    gpus: Vec<Gpu>,
}

impl Inventory {
    /// Builds an inventory. GPUs with a duplicate id or device are left out and returned
    /// separately.
    pub(crate) fn new(found: Vec<Gpu>) -> (Self, Vec<Gpu>) {
        let mut gpus: Vec<Gpu> = Vec::new();
        let mut duplicates = Vec::new();
        for gpu in found {
            if gpus.iter().any(|other| other.id == gpu.id || other.device == gpu.device) {
                duplicates.push(gpu);
            } else {
                gpus.push(gpu);
            }
        }
        (Inventory { gpus }, duplicates)
    }

    pub fn gpus(&self) -> &[Gpu] {
        &self.gpus
    }

    pub fn len(&self) -> usize {
        self.gpus.len()
    }

    pub fn is_empty(&self) -> bool {
        self.gpus.is_empty()
    }

    /// Finds a GPU by id. If `id` is a path, it also matches a GPU whose configured path leads to
    /// the same device.
    pub fn find(&self, id: &str) -> Option<&Gpu> {
        if let Some(gpu) = self.gpus.iter().find(|gpu| gpu.id == id) {
            return Some(gpu);
        }

        let path = Path::new(id);
        if !path.is_absolute() {
            return None;
        }
        let device = device_at(path, Access::READ_WRITE).ok()?;
        self.gpus.iter().find(|gpu| gpu.device == device)
    }
}
