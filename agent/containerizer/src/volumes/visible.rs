//! Lets a confined container see only its own volumes. File permissions are not enough, because
//! different tasks may run as the same user.

use std::path::{Path, PathBuf};

use mezzo_types::{DiskKind, Resources};

use super::{VolumeError, disk_root, locate};

/// A directory with volumes, to be hidden from containers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeRoot {
    path: PathBuf,
    /// True if `path` is the root directory of a MOUNT disk, instead of a `volumes` directory. The
    /// whole disk is then hidden from tasks, except for their own volumes.
    is_whole_disk: bool,
}

impl VolumeRoot {
    /// Returns `<work_dir>/volumes`, which holds the volumes that are not on a separate PATH or
    /// MOUNT disk.
    pub(crate) fn in_work_dir(work_dir: &Path) -> VolumeRoot {
        VolumeRoot { path: work_dir.join("volumes"), is_whole_disk: false }
    }

    /// Returns the directories that hold volumes, for all disks in the agent's resources.
    pub fn all(work_dir: &Path, resources: &Resources) -> Vec<VolumeRoot> {
        let mut roots = vec![VolumeRoot::in_work_dir(work_dir)];
        for resource in resources.iter() {
            let root = match disk_root(work_dir, resource) {
                Ok(Some((path, DiskKind::Mount))) => VolumeRoot { path, is_whole_disk: true },
                Ok(Some((path, _))) => {
                    VolumeRoot { path: path.join("volumes"), is_whole_disk: false }
                }
                Ok(None) | Err(_) => continue,
            };

            // Skip a disk's directory if it contains the work directory. Hiding it from containers
            // would hide their sandboxes too.
            if !roots.contains(&root) && !work_dir.starts_with(&root.path) {
                roots.push(root);
            }
        }
        roots
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the `volumes` directory on this disk, in which the agent creates the disk's
    /// persistent volumes.
    pub(crate) fn volumes_directory(&self) -> PathBuf {
        if self.is_whole_disk { self.path.join("volumes") } else { self.path.clone() }
    }
}

/// Directories to hide from a container, and the volumes in them that stay visible.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Visibility {
    pub(crate) hidden: Vec<PathBuf>,
    pub(crate) visible: Vec<PathBuf>,
}

impl Visibility {
    /// Hides all `roots`, except for the persistent volumes in the container's `resources`. Volumes
    /// that the container gets after its launch are mounted by
    /// [`mount_into_container`](super::mount_into_container()).
    pub(crate) fn new(
        work_dir: &Path,
        roots: &[VolumeRoot],
        resources: &Resources,
    ) -> Result<Visibility, VolumeError> {
        let volumes = resources.persistent_volumes();
        let visible = volumes.iter().map(|volume| Ok(locate(work_dir, volume)?.path));
        let mut visible = visible.collect::<Result<Vec<_>, VolumeError>>()?;
        visible.sort();
        visible.dedup();
        let hidden: Vec<PathBuf> = roots.iter().map(|root| root.path.clone()).collect();
        visible.retain(|volume| hidden.iter().any(|root| volume.starts_with(root)));
        Ok(Visibility { hidden, visible })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resources(source: &str, volume: &str) -> Resources {
        let json = format!(
            r#"[{{"name": "disk", "type": "SCALAR", "scalar": {{"value": 64}},
                "reservations": [{{"type": "DYNAMIC", "role": "web"}}],
                "disk": {{{source} {volume}}}}}]"#
        );
        Resources::parse(&json, "*").expect("resources")
    }

    const VOLUME: &str =
        r#""persistence": {"id": "v"}, "volume": {"mode": "RW", "container_path": "data"}"#;

    #[test]
    fn task_sees_its_own_volumes_only() {
        let work_dir = Path::new("/work");
        let mount = r#""source": {"type": "MOUNT", "mount": {"root": "/disk1"}}"#;
        let path = r#""source": {"type": "PATH", "path": {"root": "/disk2"}}"#;
        let total = resources(mount, "") + resources(path, "");
        let roots = VolumeRoot::all(work_dir, &total);

        let visible = |resources: &Resources| {
            let visibility = Visibility::new(work_dir, &roots, resources).expect("valid");
            assert_eq!(visibility.hidden.len(), 3);
            for root in ["/work/volumes", "/disk1", "/disk2/volumes"] {
                assert!(visibility.hidden.contains(&root.into()), "{root}: {visibility:?}");
            }
            visibility.visible
        };

        assert_eq!(visible(&Resources::new()), [""; 0].map(PathBuf::from));
        let volume_on = |source: &str| {
            resources(&format!("{source}{}", if source.is_empty() { "" } else { "," }), VOLUME)
        };
        assert_eq!(visible(&volume_on("")), [PathBuf::from("/work/volumes/roles/web/v")]);
        assert_eq!(visible(&volume_on(mount)), [PathBuf::from("/disk1/volumes/roles/web/v")]);
        assert_eq!(visible(&volume_on(path)), [PathBuf::from("/disk2/volumes/roles/web/v")]);
    }
}
