//! Decides from which directory a container has deleted a file that it keeps open.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};

use mezzo_agent_disk::DeletedFile;

use crate::host::mount_table::{MOUNT_TABLE, mounts};

/// Prefixes of the types of file systems that depend on a server.
const REMOTE_KINDS: [&str; 7] = ["9p", "ceph", "cifs", "fuse", "lustre", "nfs", "smb"];

/// Returns the devices of the host's file systems that depend on a server, such as many external
/// volumes.
pub(super) fn remote_devices() -> HashSet<u64> {
    let table = fs::read(MOUNT_TABLE).unwrap_or_default();
    let is_remote = |kind: &str| REMOTE_KINDS.iter().any(|prefix| kind.starts_with(prefix));
    mounts(&table).filter(|mount| is_remote(mount.kind)).map(|mount| mount.device).collect()
}

/// For each mount id of a container, the mounted directory's path within its file system, and
/// whether the mount is read-only.
#[derive(Debug, Default)]
pub(super) struct MountRoots(HashMap<u64, (PathBuf, bool)>);

impl MountRoots {
    /// Reads the mounts of the first process that still exists.
    pub(super) fn of(pids: &[i32]) -> Self {
        let table = pids.iter().find_map(|pid| fs::read(format!("/proc/{pid}/mountinfo")).ok());
        MountRoots(
            mounts(&table.unwrap_or_default())
                .map(|mount| (mount.id, (mount.root, mount.is_read_only)))
                .collect(),
        )
    }

    /// Returns whether the container has mounted a sandbox or volume.
    pub(super) fn include(&self, directory: &Path) -> bool {
        self.0.values().any(|(root, _)| leads_through(root, directory))
    }

    /// Returns whether the container has a writable mount of a sandbox or volume.
    pub(super) fn can_write(&self, directory: &Path) -> bool {
        self.0.values().any(|(root, is_read_only)| !is_read_only && leads_through(root, directory))
    }

    /// Returns whether `file` was in a sandbox or volume.
    pub(super) fn was_in(&self, file: &DeletedFile, directory: &Path) -> bool {
        file.path.starts_with(directory)
            || self.0.get(&file.mount_id).is_some_and(|(root, _)| leads_through(root, directory))
    }

    /// Returns whether the file's mount is not listed. A process can hide its mounts with
    /// chroot(2).
    pub(super) fn is_hidden(&self, file: &DeletedFile) -> bool {
        !self.0.contains_key(&file.mount_id)
    }
}

/// Returns whether a mount's `root` is `directory` or below it. The two paths begin at different
/// places, so this compares the last three names of `directory`. They contain the container id, or
/// the kind, role and name of a volume.
fn leads_through(root: &Path, directory: &Path) -> bool {
    root.ancestors().any(|path| path.iter().rev().take(3).eq(directory.iter().rev().take(3)))
}
