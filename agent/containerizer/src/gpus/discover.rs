//! GPU discovery.

use std::path::{Path, PathBuf};

use mezzo_telemetry::chain;

use super::nvml::NvmlOutcome;
use super::{GpuDevicesError, Inventory, named, nvml};

/// Options for GPU discovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GpuOptions {
    /// `--gpu-devices`: one device node per GPU. If set, NVML is not used.
    pub devices: Vec<PathBuf>,
    /// `--nvml-library`: path of the NVML library. With `None`, the dynamic loader searches for the
    /// library.
    pub nvml_library: Option<PathBuf>,
}

/// Failure to discover GPUs.
#[derive(Debug, thiserror::Error)]
pub enum DiscoverError {
    #[error("invalid --gpu-devices")]
    Devices(#[source] GpuDevicesError),
    #[error(
        "--nvml-library {0} does not exist; correct the path, or omit the flag to use the library search path"
    )]
    NoLibrary(PathBuf),
    #[error(
        "NVML did not answer within {0} s: a GPU or its driver hangs; see the kernel log (dmesg), or remove \
         'gpus' from --isolation to run without GPUs"
    )]
    Timeout(u64),
}

/// Discovers the GPUs. If NVML is missing or fails, logs that and returns an empty inventory. Can
/// block for seconds while the driver wakes up.
pub fn discover(options: &GpuOptions) -> Result<Inventory, DiscoverError> {
    if !options.devices.is_empty() {
        let inventory =
            named::inventory_from_paths(&options.devices).map_err(DiscoverError::Devices)?;
        tracing::info!(gpus = inventory.len(), "using the GPUs from --gpu-devices");
        return Ok(inventory);
    }

    let library = options.nvml_library.as_ref();
    tracing::debug!("querying the NVIDIA Management Library (NVML) for GPUs");
    match nvml::query(library.map(|path| path.as_os_str()), Path::new("/dev")) {
        NvmlOutcome::Found(inventory) => {
            tracing::info!(gpus = inventory.len(), "detected GPUs with NVML");
            Ok(inventory)
        }
        NvmlOutcome::Absent => match library {
            Some(path) => Err(DiscoverError::NoLibrary(path.clone())),
            None => {
                tracing::info!(
                    "no GPUs detected: the NVIDIA Management Library (NVML) is not installed, and \
                     --gpu-devices is not set"
                );
                Ok(Inventory::default())
            }
        },
        NvmlOutcome::Failed(error) => {
            tracing::warn!(
                error = chain(&error).to_string(),
                "no GPUs detected: the NVIDIA Management Library (NVML) failed; check that the \
                 driver is loaded and matches the library's version"
            );
            Ok(Inventory::default())
        }
    }
}
