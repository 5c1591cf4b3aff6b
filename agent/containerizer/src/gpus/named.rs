//! GPUs listed in `--gpu-devices`.

use std::path::{Path, PathBuf};

use mezzo_agent_accounting::Access;

use super::{Gpu, Inventory, Vendor};
use crate::host::device_node::{NodeError, device_at};

/// Why `--gpu-devices` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum GpuDevicesError {
    #[error("'{path}' is not an absolute path; list device nodes such as /dev/dri/renderD128")]
    Relative { path: PathBuf },
    #[error(
        "could not use a GPU's device node; correct the path, or load the driver that creates the node"
    )]
    Node(#[source] NodeError),
    #[error("{path} is the same device as another entry of --gpu-devices; list each GPU once")]
    Duplicate { path: PathBuf },
}

/// Builds an inventory with one GPU per path. The path is the GPU's id.
pub(super) fn inventory_from_paths(paths: &[PathBuf]) -> Result<Inventory, GpuDevicesError> {
    let gpus = paths.iter().map(|path| gpu(path)).collect::<Result<_, _>>()?;
    match Inventory::new(gpus) {
        (inventory, duplicates) if duplicates.is_empty() => Ok(inventory),
        (_, mut duplicates) => {
            Err(GpuDevicesError::Duplicate { path: duplicates.swap_remove(0).path })
        }
    }
}

fn gpu(path: &Path) -> Result<Gpu, GpuDevicesError> {
    let id = match path.to_str() {
        Some(id) if path.is_absolute() => id,
        _ => return Err(GpuDevicesError::Relative { path: path.to_owned() }),
    };
    let device = device_at(path, Access::READ_WRITE).map_err(GpuDevicesError::Node)?;
    Ok(Gpu { id: id.to_owned(), path: path.to_owned(), device, vendor: Vendor::Unknown })
}
