//! Reads the host's specifications in the format of the Container Device Interface (CDI).

use std::fs;
use std::path::{Path, PathBuf};

use mezzo_agent_accounting::{Access, Device};
use serde::Deserialize;

use super::Gpu;
use crate::host::device_node::device_at;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Specification {
    devices: Vec<Entry>,
    /// Edits for a container with any of the devices.
    #[serde(default)]
    container_edits: Edits,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    name: String,
    container_edits: Edits,
}

/// Changes that a container needs in order to use a device.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Edits {
    pub(super) env: Vec<String>,
    pub(super) device_nodes: Vec<DeviceNode>,
    pub(super) mounts: Vec<BindMount>,
    pub(super) hooks: Vec<Hook>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct DeviceNode {
    pub(super) path: PathBuf,
    host_path: Option<PathBuf>,
    permissions: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct BindMount {
    pub(super) host_path: PathBuf,
    pub(super) container_path: PathBuf,
    #[serde(default)]
    pub(super) options: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(super) struct Hook {
    #[serde(default)]
    pub(super) args: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Yaml(#[from] serde_norway::Error),
}

/// The edits for the GPUs of one container.
#[derive(Debug, Default)]
pub(crate) struct CdiSelection {
    pub(crate) edits: Vec<Edits>,
    /// Messages for the task's user about GPUs without a specification.
    pub(crate) warnings: Vec<String>,
}

impl CdiSelection {
    /// Reads the specifications anew, because each upgrade of the driver changes them. Blocks
    /// briefly.
    pub(crate) fn read(directories: &[PathBuf], gpus: &[&Gpu]) -> CdiSelection {
        let specifications = Vec::from_iter(
            directories.iter().rev().flat_map(|directory| read_directory(directory)),
        );

        let mut selection = CdiSelection::default();
        for gpu in gpus {
            let found =
                specifications.iter().find_map(|specification| specification.edits_for(gpu));
            if found.is_none() {
                selection.warnings.push(format!(
                    "the agent's --cdi-spec-dirs have no valid specification for the GPU {}, so \
                     the container gets no driver libraries; see docs/apps/containers.md",
                    gpu.id
                ));
            }

            for edits in found.into_iter().flatten() {
                if !selection.edits.contains(edits) {
                    selection.edits.push(edits.clone());
                }
            }
        }
        selection
    }

    /// Returns those devices of the edits that exist.
    pub(crate) fn devices(&self) -> impl Iterator<Item = Device> {
        self.edits.iter().flat_map(|edits| &edits.device_nodes).filter_map(DeviceNode::device)
    }
}

impl Specification {
    /// Finds the entry by the GPU's device number, because each vendor has its own names. Of
    /// several entries it takes the smallest: the larger ones are groups of GPUs, or partitions
    /// with further devices.
    fn edits_for(&self, gpu: &Gpu) -> Option<[&Edits; 2]> {
        let has_gpu = |edits: &&Edits| {
            edits.device_nodes.iter().any(|node| node.device() == Some(gpu.device))
        };
        let entries = self.devices.iter().filter(|entry| entry.name != "all");
        let edits = entries.map(|entry| &entry.container_edits).filter(has_gpu);
        Some([&self.container_edits, edits.min_by_key(|edits| edits.device_nodes.len())?])
    }
}

impl DeviceNode {
    pub(super) fn host_path(&self) -> &Path {
        self.host_path.as_ref().unwrap_or(&self.path)
    }

    fn device(&self) -> Option<Device> {
        let may = |letter| self.permissions.as_ref().is_none_or(|letters| letters.contains(letter));
        let access = Access { read: may('r'), write: may('w'), ..Access::READ_WRITE };
        device_at(self.host_path(), access).ok()
    }
}

/// Skips invalid files, which may concern other devices.
fn read_directory(directory: &Path) -> Vec<Specification> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
    paths.sort();
    let read = |path: PathBuf| {
        read_file(&path).unwrap_or_else(|error| {
            tracing::warn!(?path, %error, "could not read a CDI specification");
            None
        })
    };
    paths.into_iter().filter_map(read).collect()
}

fn read_file(path: &Path) -> Result<Option<Specification>, ReadError> {
    Ok(match path.extension().and_then(|extension| extension.to_str()) {
        Some("json") => Some(serde_json::from_slice(&fs::read(path)?)?),
        Some("yaml") => Some(serde_norway::from_slice(&fs::read(path)?)?),
        _ => None,
    })
}
