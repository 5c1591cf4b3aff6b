//! The files and mounts that remain after an agent has left its cluster. All functions block.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use std::{fs, io};

use mezzo_types::Resources;

use crate::StartError;
use crate::provisioner::{IMAGES, WRITABLE_LAYERS};
pub use crate::sandbox::RemovalError;
use crate::sandbox::{REMOVING, SANDBOXES, remove_tree};
use crate::volumes::{
    ExternalVolumes, MountedVolume, NAMED, REMOVED, VolumeDrivers, additional_roots, list_named,
};

/// Returns the directories of the volumes in `work_dir` and on the disks in `resources`, sorted.
pub fn volumes(work_dir: &Path, resources: &Resources) -> Vec<PathBuf> {
    let entries = |path: PathBuf| {
        fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path())
    };
    let roles = volume_directories(work_dir, resources).flat_map(|top| entries(top.join("roles")));
    BTreeSet::from_iter(roles.flat_map(entries).chain(list_named(work_dir))).into_iter().collect()
}

/// Returns the external volumes that the agent has mounted.
///
/// # Errors
/// The records of the mounts cannot be read.
pub fn external_volumes(work_dir: &Path) -> Result<BTreeSet<MountedVolume>, StartError> {
    ExternalVolumes::recorded(work_dir)
}

/// Unmounts all [`external_volumes`], and returns the volumes that remain after `limit`. Their
/// records stay, so that the next call or the next agent tries again.
///
/// # Errors
/// The records of the mounts cannot be read.
pub async fn unmount_external_volumes(
    work_dir: &Path,
    limit: Duration,
) -> Result<BTreeSet<MountedVolume>, StartError> {
    let volumes = ExternalVolumes::open(work_dir, VolumeDrivers::default())?;
    volumes.recover(&BTreeSet::new())?;
    Ok(volumes.wait_for_unmounts(limit).await)
}

/// Returns the additional disks without the directory `volumes`, which each start of the agent
/// creates.
pub fn missing_disks(work_dir: &Path, resources: &Resources) -> BTreeSet<PathBuf> {
    let mut roots = additional_roots(work_dir, resources);
    roots.retain(|root| !root.join("volumes").is_dir());
    roots
}

/// Deletes all [`volumes`], and the remains of destroyed volumes.
///
/// # Errors
/// See [`empty_directory`].
pub fn remove_volumes(work_dir: &Path, resources: &Resources) -> Result<(), RemovalError> {
    for top in volume_directories(work_dir, resources) {
        empty_directory(&top.join("roles"))?;
        empty_directory(&top.join(REMOVED))?;
    }
    empty_directory(&work_dir.join(NAMED))
}

/// Deletes all sandboxes and images.
///
/// # Errors
/// See [`empty_directory`].
pub fn remove_container_files(work_dir: &Path) -> Result<(), RemovalError> {
    let names = [SANDBOXES, REMOVING, WRITABLE_LAYERS, IMAGES];
    for name in names {
        empty_directory(&work_dir.join(name))?;
    }
    Ok(())
}

/// Deletes the content of a directory, which may be missing or a mount point. Follows no link
/// inside the directory, so a sandbox's link to a volume is harmless.
///
/// # Errors
/// A file cannot be deleted, or the directory contains a mount point.
pub fn empty_directory(path: &Path) -> Result<(), RemovalError> {
    let failed = |source| RemovalError::Remove { path: path.to_owned(), source };
    let directory = match path.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        directory => directory.map_err(failed)?,
    };

    for entry in fs::read_dir(&directory).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name();
        if !entry.file_type().map_err(failed)?.is_dir() {
            fs::remove_file(entry.path()).map_err(failed)?;
        } else if name != "lost+found" {
            remove_tree(&directory, &name.to_string_lossy(), &AtomicBool::new(false))?;
        }
    }
    Ok(())
}

/// Returns the directory `volumes` of each disk.
fn volume_directories(work_dir: &Path, resources: &Resources) -> impl Iterator<Item = PathBuf> {
    let mut roots = additional_roots(work_dir, resources);
    roots.insert(work_dir.to_owned());
    roots.into_iter().map(|root| root.join("volumes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletes_volumes_of_all_disks_only_on_request() {
        let work = tempfile::tempdir().unwrap();
        let work = work.path();
        let disk = r#"[{"name": "disk", "type": "SCALAR", "scalar": {"value": 1},
            "disk": {"source": {"type": "PATH", "path": {"root": "disk"}}}}]"#;
        let resources = Resources::parse(disk, "*").unwrap();
        let all = ["disk/volumes/roles/r/a", "volumes/named/r/b", "volumes/roles/r/c"]
            .map(|path| work.join(path));
        let sandbox = work.join("slaves/s");
        let foreign = work.join("disk/volumes/foreign");
        assert_eq!(missing_disks(work, &resources), [work.join("disk")].into());

        for path in all.iter().chain([&sandbox, &foreign]) {
            fs::create_dir_all(path.join("data")).unwrap();
        }
        std::os::unix::fs::symlink(&all[0], sandbox.join("link")).unwrap();

        remove_container_files(work).unwrap();
        assert!(!sandbox.exists() && all[0].join("data").exists());
        assert_eq!(volumes(work, &resources), all);

        remove_volumes(work, &resources).unwrap();
        assert!(foreign.exists() && !all.iter().any(|path| path.exists()));
    }
}
