//! Checks at startup that the volumes exist, and that other users cannot control the directories
//! that lead to them.
//!
//! The agent resolves these paths as root, to delete files and to change owners. A symbolic link on
//! the way would redirect those changes to any directory. Once the check has passed, other users
//! cannot add such a link.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mezzo_access::{DirectoryError, protected_directory};
use mezzo_proto::storage::v1::ResourcesRecord;
use mezzo_types::Resources;
use nix::unistd::geteuid;

use super::{REMOVED, disk_root, locate};
use crate::host::open_directory::create_traversable;

const WORLD_WRITABLE: u32 = 0o002;

/// Reason why the agent cannot keep volumes on a disk.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    #[error("could not use {path} as the root of a disk; choose another with --resources")]
    Root {
        path: PathBuf,
        #[source]
        source: DirectoryError,
    },
    #[error("{0} is a symbolic link, but must be a directory; remove the link")]
    Link(PathBuf),
    #[error(
        "{path} belongs to user {owner}, but must belong to root; run `chown -h root {path}` if you \
         trust its contents, or remove it, which deletes any volumes in it"
    )]
    Owner { path: PathBuf, owner: u32 },
    #[error("all users may write to {0}; run `chmod o-w {0}` if you trust its contents")]
    WorldWritable(PathBuf),
    #[error(
        "the persistent volumes {0:?} are missing; mount their disk, or restore them from a backup. If \
         the data is lost, create these directories with mode 700: their tasks then start with empty volumes"
    )]
    MissingVolumes(Vec<PathBuf>),
    #[error("could not inspect {path}")]
    Inspect {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Checks the root of each PATH and MOUNT disk, and the `volumes` directory of every disk. Creates
/// missing roots. Call it before anything else uses these directories, and after `work_dir` itself
/// has been checked.
///
/// # Errors
/// Fails if another user could redirect the path of a volume, or could have done so earlier.
pub fn check_disks(work_dir: &Path, resources: &Resources) -> Result<(), DiskError> {
    for root in additional_roots(work_dir, resources) {
        protected_directory(&root, create_traversable).map_err(|error| match error {
            // Replace this error, because its message advises a recursive `chown`. That command
            // would also change the owners of the files in volumes.
            DirectoryError::Owner { path, owner, .. } => DiskError::Owner { path, owner },
            source => DiskError::Root { path: root.clone(), source },
        })?;
        check_tree(&root)?;
    }
    check_tree(work_dir)
}

/// Checks that the persistent volumes that the agent has created still have their directories.
///
/// # Errors
/// Fails if a directory is missing. Usually its disk is not mounted, so new volumes would go to the
/// wrong disk.
pub fn check_volumes(work_dir: &Path, record: &ResourcesRecord) -> Result<(), DiskError> {
    // The core reports an invalid record.
    let [total, configured] = [&record.total, &record.configured]
        .map(|list| Resources::from_proto(list).unwrap_or_default());
    let created = total.persistent_volumes().without(&configured);

    let mut missing = Vec::new();
    for path in created.iter().filter_map(|volume| Some(locate(work_dir, volume).ok()?.path)) {
        match path.try_exists() {
            Ok(true) => {}
            Ok(false) => missing.push(path),
            Err(source) => return Err(DiskError::Inspect { path, source }),
        }
    }
    if missing.is_empty() { Ok(()) } else { Err(DiskError::MissingVolumes(missing)) }
}

/// Returns the roots of the PATH and MOUNT disks.
pub(crate) fn additional_roots(work_dir: &Path, resources: &Resources) -> BTreeSet<PathBuf> {
    let disks = resources.iter().filter_map(|resource| disk_root(work_dir, resource).ok()?);
    disks.map(|(root, _)| root).collect()
}

/// Checks the directories between a disk's root and its volumes. Another user may have created them
/// before the root was protected. Checks parents first, so that other users cannot replace a
/// directory after it has been checked.
fn check_tree(root: &Path) -> Result<(), DiskError> {
    let volumes = root.join("volumes");
    check_entry(&volumes)?;
    check_entry(&volumes.join(REMOVED))?;

    for parent in [volumes.join("roles"), volumes.join("named")] {
        check_entry(&parent)?;
        let inspect_error = |source| DiskError::Inspect { path: parent.clone(), source };
        let roles = match fs::read_dir(&parent) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            roles => roles.map_err(inspect_error)?,
        };
        for role in roles {
            check_entry(&role.map_err(inspect_error)?.path())?;
        }
    }
    Ok(())
}

/// Checks that `path` is not a symbolic link, belongs to the agent's user, and is not
/// world-writable. Accepts a missing `path`: its parent directory has passed the check, so only the
/// agent can create it.
fn check_entry(path: &Path) -> Result<(), DiskError> {
    let path = path.to_owned();
    let metadata = match fs::symlink_metadata(&path) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(source) => return Err(DiskError::Inspect { path, source }),
    };

    let owner = metadata.uid();
    if metadata.is_symlink() {
        Err(DiskError::Link(path))
    } else if owner != geteuid().as_raw() {
        Err(DiskError::Owner { path, owner })
    } else if metadata.mode() & WORLD_WRITABLE != 0 {
        Err(DiskError::WorldWritable(path))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    use super::*;

    const NOBODY: u32 = 65_534;
    const FIXED_PARTS: [&str; 6] = [
        "volumes",
        "volumes/.removed",
        "volumes/roles",
        "volumes/roles/web",
        "volumes/named",
        "volumes/named/web",
    ];

    fn disk(kind: &str, root: &Path) -> Resources {
        let field = kind.to_lowercase();
        let root = root.display();
        let json = format!(
            r#"[{{"name": "disk", "type": "SCALAR", "scalar": {{"value": 64}},
                "disk": {{"source": {{"type": "{kind}", "{field}": {{"root": "{root}"}}}}}}}}]"#
        );
        Resources::parse(&json, "*").unwrap()
    }

    /// Calls `plant` to create an unsafe entry at each path of `FIXED_PARTS`, on each type of disk.
    /// Asserts that `check_disks` fails with the error that `plant` returns.
    fn assert_rejected(plant: impl Fn(PathBuf) -> DiskError) {
        for part in FIXED_PARTS {
            for kind in [None, Some("PATH"), Some("MOUNT")] {
                let [work, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
                let (root, resources) = match kind {
                    None => (work.path(), Resources::new()),
                    Some(kind) => (other.path(), disk(kind, other.path())),
                };
                let path = root.join(part);
                create_traversable(path.parent().unwrap()).unwrap();
                let expected = plant(path);

                let error = check_disks(work.path(), &resources).unwrap_err();
                assert_eq!(error.to_string(), expected.to_string());
            }
        }
    }

    #[test]
    fn rejects_root_that_another_user_can_change() {
        let [work, root] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let check = |kind: &str| check_disks(work.path(), &disk(kind, root.path()));
        for (kind, mode) in [("PATH", 0o777), ("MOUNT", 0o1777)] {
            fs::set_permissions(root.path(), Permissions::from_mode(mode)).unwrap();
            assert!(matches!(check(kind), Err(DiskError::Root { .. })), "{kind}");
        }
        fs::set_permissions(root.path(), Permissions::from_mode(0o755)).unwrap();
        chown(root.path(), Some(NOBODY), None).unwrap();
        assert!(matches!(check("PATH"), Err(DiskError::Owner { .. })));
    }

    #[test]
    fn rejects_link_above_volumes() {
        let victim = tempfile::tempdir().unwrap();
        assert_rejected(|path| {
            symlink(victim.path(), &path).unwrap();
            DiskError::Link(path)
        });
    }

    #[test]
    fn rejects_directory_above_volumes_that_another_user_can_change() {
        assert_rejected(|path| {
            create_traversable(&path).unwrap();
            chown(&path, Some(NOBODY), None).unwrap();
            DiskError::Owner { path, owner: NOBODY }
        });
        assert_rejected(|path| {
            create_traversable(&path).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o1777)).unwrap();
            DiskError::WorldWritable(path)
        });
    }

    #[test]
    fn accepts_new_disk_and_volume_of_another_user() {
        let work = tempfile::tempdir().unwrap();
        let resources = disk("PATH", Path::new("disk"));
        check_disks(work.path(), &resources).unwrap();
        let volume = work.path().join("disk/volumes/roles/web/v");
        create_traversable(&volume).unwrap();
        chown(&volume, Some(NOBODY), None).unwrap();
        check_disks(work.path(), &resources).unwrap();
    }
}
