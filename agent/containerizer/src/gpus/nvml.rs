//! Detects GPUs with the NVIDIA Management Library (NVML). The library ships with the driver and is
//! loaded at startup; without it no GPUs are detected.

use std::ffi::OsStr;
use std::path::Path;

use mezzo_agent_accounting::Access;
use mezzo_telemetry::chain;
use nvml_wrapper::Nvml;
use nvml_wrapper::error::NvmlError;

use super::{Gpu, Inventory, Vendor};
use crate::host::device_node::device_at;

/// The library's name, as installed by the driver packages.
const LIBRARY: &str = "libnvidia-ml.so.1";
/// Sanity limit on the number of GPUs that NVML reports.
const GPUS_MAX: u32 = 1024;

/// The result of querying NVML.
#[derive(Debug)]
pub(super) enum NvmlOutcome {
    Found(Inventory),
    /// The NVML library is not installed.
    Absent,
    /// The library exists, but it or the driver failed.
    Failed(NvmlError),
}

/// Queries the library at `path`, or the default library. `nodes` is the directory of the device
/// nodes. Can take seconds while the driver wakes up.
pub(super) fn query(path: Option<&OsStr>, nodes: &Path) -> NvmlOutcome {
    let path = path.unwrap_or(OsStr::new(LIBRARY));
    match list(path, nodes) {
        Ok(gpus) => {
            let (inventory, duplicates) = Inventory::new(gpus);
            for gpu in duplicates {
                tracing::warn!(
                    id = gpu.id, path = %gpu.path.display(),
                    "NVML reported the same GPU twice; ignoring the duplicate"
                );
            }
            NvmlOutcome::Found(inventory)
        }
        Err(error) if is_absent(&error, path) => NvmlOutcome::Absent,
        Err(error) => NvmlOutcome::Failed(error),
    }
}

fn list(path: &OsStr, nodes: &Path) -> Result<Vec<Gpu>, NvmlError> {
    let library = Nvml::builder().lib_path(path).init()?;
    let count = library.device_count()?;
    if count > GPUS_MAX {
        tracing::warn!(
            count,
            used = GPUS_MAX,
            "NVML reported more GPUs than the agent supports; ignoring the excess GPUs"
        );
    }

    let mut gpus = Vec::new();
    for index in 0..count.min(GPUS_MAX) {
        // Skip a GPU that cannot be queried, for example after a hardware failure, so that the
        // remaining GPUs stay usable.
        match gpu(&library, index, nodes) {
            Ok(gpu) => gpus.extend(gpu),
            Err(error) => {
                tracing::warn!(index, %error, "skipping a GPU that NVML cannot query");
            }
        }
    }
    Ok(gpus)
}

fn gpu(library: &Nvml, index: u32, nodes: &Path) -> Result<Option<Gpu>, NvmlError> {
    let device = library.device_by_index(index)?;
    let id = device.uuid()?;
    let minor = device.minor_number()?;

    let path = nodes.join(format!("nvidia{minor}"));
    match device_at(&path, Access::READ_WRITE) {
        Ok(device) => Ok(Some(Gpu { id, path, device, vendor: Vendor::Nvidia })),
        Err(error) => {
            let error = chain(&error).to_string();
            tracing::warn!(
                id,
                error,
                "skipping a GPU without a device node; create it, for example with `nvidia-modprobe`"
            );
            Ok(None)
        }
    }
}

/// Returns whether the library is missing. Only the loader's message distinguishes that from a
/// corrupt file.
fn is_absent(error: &NvmlError, path: &OsStr) -> bool {
    let missing_message =
        format!("{}: cannot open shared object file: No such file", path.to_string_lossy());
    matches!(
        error,
        NvmlError::LibloadingError(error) if error.to_string().starts_with(&missing_message)
    )
}
