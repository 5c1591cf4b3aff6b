//! Resolves device nodes to device numbers.

use std::fs::{DirEntry, FileType};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use mezzo_agent_accounting::{Access, Device, DeviceKind};
use nix::sys::stat::{major, minor};

/// Failure to resolve a path to a device.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("{path} cannot be accessed")]
    Stat {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{path} is not a device node")]
    NotADevice { path: PathBuf },
    #[error("the device numbers of {path} are out of range")]
    OutOfRange { path: PathBuf },
}

/// Returns the device that the node at `path` refers to, with the given access.
pub(crate) fn device_at(path: &Path, access: Access) -> Result<Device, NodeError> {
    let metadata = std::fs::metadata(path)
        .map_err(|source| NodeError::Stat { path: path.to_owned(), source })?;
    let kind = metadata.file_type();
    let kind = if kind.is_char_device() {
        DeviceKind::Character
    } else if kind.is_block_device() {
        DeviceKind::Block
    } else {
        return Err(NodeError::NotADevice { path: path.to_owned() });
    };

    let number = |number: u64| {
        u32::try_from(number).map_err(|_| NodeError::OutOfRange { path: path.to_owned() })
    };
    let major = number(major(metadata.rdev()))?;
    let minor = number(minor(metadata.rdev()))?;
    Ok(Device { kind, major, minor: Some(minor), access })
}

/// Returns whether a resolved path is in `/dev`, excluding the subdirectories in which tasks can
/// create files.
pub(crate) fn is_in_device_directory(path: &Path) -> bool {
    path.starts_with("/dev")
        && !["/dev/shm", "/dev/mqueue", "/dev/pts"].iter().any(|shared| path.starts_with(shared))
}

/// Returns the nodes of `devices` in `/dev` and in its direct subdirectories.
pub(crate) fn nodes_of(devices: &[Device]) -> Vec<PathBuf> {
    if devices.is_empty() {
        return Vec::new();
    }

    let entries = |directory: &Path| std::fs::read_dir(directory).into_iter().flatten().flatten();
    let has_type = |entry: &DirEntry, predicate: fn(&FileType) -> bool| {
        entry.file_type().is_ok_and(|kind| predicate(&kind))
    };
    let directories = entries(Path::new("/dev"))
        .filter(|entry| has_type(entry, FileType::is_dir) && is_in_device_directory(&entry.path()));
    let candidates = entries(Path::new("/dev"))
        .chain(directories.flat_map(|directory| entries(&directory.path())));

    let is_wanted = |path: &PathBuf| {
        let Ok(node) = device_at(path, Access::default()) else { return false };
        devices.iter().any(|device| Device { access: node.access, ..*device } == node)
    };
    let nodes = candidates.filter(|entry| !has_type(entry, FileType::is_symlink));
    nodes.map(|entry| entry.path()).filter(is_wanted).collect()
}
