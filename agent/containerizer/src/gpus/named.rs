//! GPUs listed in `--gpu-devices`.

use std::path::{Path, PathBuf};

use mezzo_agent_accounting::Access;

use super::{Gpu, Inventory, Vendor};
use crate::host::device_node::{NodeError, device_at};

/// Why `--gpu-devices` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum NamedError {
    #[error("'{path}' is not an absolute path; list device nodes such as /dev/dri/renderD128")]
    Relative { path: PathBuf },
    #[error(
        "could not use a GPU's device node; correct the path, or load the driver that creates the node"
    )]
    Node(#[source] NodeError),
    #[error("{path} is the same device as another entry of --gpu-devices; list each GPU once")]
    Twice { path: PathBuf },
}

/// Builds an inventory with one GPU per path. The path is the GPU's id.
pub(super) fn named(paths: &[PathBuf]) -> Result<Inventory, NamedError> {
    let gpus = paths.iter().map(|path| gpu(path)).collect::<Result<_, _>>()?;
    match Inventory::new(gpus) {
        (inventory, twice) if twice.is_empty() => Ok(inventory),
        (_, mut twice) => Err(NamedError::Twice { path: twice.swap_remove(0).path }),
    }
}

fn gpu(path: &Path) -> Result<Gpu, NamedError> {
    let id = path.to_str().filter(|_| path.is_absolute());
    let id = id.ok_or_else(|| NamedError::Relative { path: path.to_owned() })?;
    let device = device_at(path, Access::READ_WRITE).map_err(NamedError::Node)?;
    Ok(Gpu { id: id.to_owned(), path: path.to_owned(), device, vendor: Vendor::Unknown })
}
