//! Makes a task's persistent volumes appear in its sandbox as symbolic links, as Mesos does without
//! the `filesystem/linux` isolator.
//!
//! The links are created before the task's files are placed in the sandbox. Links that already
//! exist in the sandbox are never followed. The task's user becomes the volume's owner; a shared
//! volume keeps the user of its first task.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use mezzo_agent_container::id_in_container;
use mezzo_agent_sys::{FileAccess, with_file_access};
use mezzo_proto::v1;
use mezzo_types::{ContainerPathError, Resources, validate_container_path};
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat2, readlinkat};
use nix::sys::stat::{Mode, fstat, mkdirat};
use nix::unistd::symlinkat;

use super::{VolumeError, locate};
use crate::sandbox::FileOwner;

/// Failure to link a volume into a sandbox.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error(transparent)]
    VolumeLocation(#[from] VolumeError),
    #[error("the container path '{path}' of a volume {rule}")]
    Path { path: String, rule: ContainerPathError },
    #[error("could not give the task's user access to the persistent volume {path}")]
    Volume {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not link the persistent volume at '{path}' in the sandbox")]
    Link {
        path: String,
        #[source]
        source: io::Error,
    },
}

/// A persistent volume of a container.
#[derive(Debug)]
pub(crate) struct PersistentVolume {
    /// Path relative to the sandbox.
    pub(crate) container_path: String,
    /// Path on the host.
    pub(crate) path: PathBuf,
    pub(crate) read_only: bool,
    /// True if several tasks can hold the resource at once.
    pub(crate) shared: bool,
}

impl PersistentVolume {
    /// Returns the inode number of the relative `path` in the volume. Fails unless `user` has
    /// search permission for the directories on that path. Follows no symbolic links. Blocks
    /// briefly.
    ///
    /// A container with a user namespace can switch to any user id that is mapped into it. The
    /// permission check is therefore skipped for the leading directories that belong to such a user
    /// id.
    pub(crate) fn look_up(
        &self,
        path: &Path,
        user: FileAccess<'_>,
        has_user_namespace: bool,
    ) -> io::Result<u64> {
        let flags = OFlag::O_PATH | OFlag::O_CLOEXEC;
        let how = OpenHow::new().flags(flags).resolve(ResolveFlag::RESOLVE_NO_SYMLINKS);
        let mut opened = open(&self.path, flags, Mode::empty())?;

        let mut names = path.iter();
        while has_user_namespace
            && id_in_container(fstat(&opened)?.st_uid).is_some()
            && let Some(name) = names.next()
        {
            opened = openat2(&opened, name, how)?;
        }

        let rest = names.as_path();
        if !rest.as_os_str().is_empty() {
            opened = with_file_access(user, || openat2(&opened, rest, how))??;
        }
        Ok(fstat(&opened)?.st_ino)
    }
}

/// Makes `owner` the owner of the persistent volumes in `resources`, and returns them. Blocks
/// briefly.
pub(crate) fn claim(
    work_dir: &Path,
    resources: &Resources,
    owner: FileOwner,
) -> Result<Vec<PersistentVolume>, LinkError> {
    let volumes = list(work_dir, resources)?;
    for PersistentVolume { path, shared, .. } in &volumes {
        set_owner(path, *shared, owner)
            .map_err(|source| LinkError::Volume { path: path.clone(), source })?;
    }
    Ok(volumes)
}

/// Returns the persistent volumes in `resources`.
pub(crate) fn list(
    work_dir: &Path,
    resources: &Resources,
) -> Result<Vec<PersistentVolume>, LinkError> {
    let mut volumes = Vec::new();
    for volume in resources.persistent_volumes().iter() {
        let Some(mount) = volume.disk.as_ref().and_then(|disk| disk.volume.as_ref()) else {
            continue;
        };
        let container_path = mount.container_path.clone();
        if let Err(rule) = validate_container_path(&container_path) {
            return Err(LinkError::Path { path: container_path, rule });
        }

        let path = locate(work_dir, volume)?.path;
        let read_only = mount.mode == v1::volume::Mode::Ro as i32;
        volumes.push(PersistentVolume { container_path, path, read_only, shared: volume.shared });
    }
    Ok(volumes)
}

/// Links each volume at its container path in the sandbox. Blocks briefly.
pub(crate) fn link(
    sandbox: impl AsFd,
    volumes: &[PersistentVolume],
    owner: FileOwner,
) -> Result<(), LinkError> {
    for PersistentVolume { container_path, path, .. } in volumes {
        put_link(sandbox.as_fd(), container_path, path, owner)
            .map_err(|source| LinkError::Link { path: container_path.clone(), source })?;
    }
    Ok(())
}

pub(super) fn set_owner(volume: &Path, shared: bool, owner: FileOwner) -> io::Result<()> {
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let directory = File::from(open(volume, flags, Mode::empty())?);
    // Do not change the volume's owner if the task runs as root, because root has access anyway.
    // Also do not change it if the volume is shared and already belongs to a non-root user.
    let metadata = directory.metadata()?;
    let has_owner = shared && metadata.uid() != 0;
    // A needless call would look like a change of the volume.
    let is_owned = (metadata.uid(), metadata.gid()) == (owner.uid, owner.gid);
    if owner.uid == 0 || has_owner || is_owned {
        return Ok(());
    }
    fchown(&directory, Some(owner.uid), Some(owner.gid))
}

/// Creates a symbolic link at `path` in the sandbox, with any missing parent directories.
pub(crate) fn put_link(
    sandbox: impl AsFd,
    path: &str,
    target: &Path,
    owner: FileOwner,
) -> io::Result<()> {
    let mut parts: Vec<&str> = path.split('/').collect();
    let Some(name) = parts.pop() else { return Err(Errno::EINVAL.into()) };

    let mut directory: Option<OwnedFd> = None;
    for part in parts {
        let subdirectory = match &directory {
            Some(directory) => open_or_create_directory(directory, part, owner)?,
            None => open_or_create_directory(&sandbox, part, owner)?,
        };
        directory = Some(subdirectory);
    }

    let directory = directory.as_ref().map_or(sandbox.as_fd(), AsFd::as_fd);
    match symlinkat(target, directory, name) {
        // The link already exists if a running executor's resources are being updated.
        Err(Errno::EEXIST) if readlinkat(directory, name).is_ok_and(|old| old == *target) => Ok(()),
        result => Ok(result?),
    }
}

/// Opens or creates a subdirectory without following links.
fn open_or_create_directory(
    directory: impl AsFd,
    name: &str,
    owner: FileOwner,
) -> io::Result<OwnedFd> {
    // All users of an image must reach the link. The sandbox or its parent keeps the host's users
    // out.
    let created = match mkdirat(&directory, name, Mode::from_bits_truncate(0o755)) {
        Ok(()) => true,
        Err(Errno::EEXIST) => false,
        Err(errno) => return Err(errno.into()),
    };

    let how = OpenHow::new()
        .flags(OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
    let subdirectory = openat2(&directory, name, how)?;
    if created {
        fchown(&subdirectory, Some(owner.uid), Some(owner.gid))?;
    }
    Ok(subdirectory)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    use mezzo_agent_container::HOST_ID_OF_ROOT;

    use super::*;

    const NOBODY: FileOwner = FileOwner { uid: 65534, gid: 65534 };

    fn resources(id: &str, path: &str, shared: bool) -> Resources {
        let shared = if shared { r#""shared": {}, "# } else { "" };
        let json = format!(
            r#"[{{{shared}"name": "disk", "type": "SCALAR", "scalar": {{"value": 64}},
                "reservations": [{{"type": "DYNAMIC", "role": "web"}}],
                "disk": {{"persistence": {{"id": "{id}"}},
                    "volume": {{"mode": "RW", "container_path": "{path}"}}}}}}]"#
        );
        Resources::parse(&json, "*").unwrap()
    }

    struct Fixture {
        work: tempfile::TempDir,
        sandbox: PathBuf,
    }

    impl Fixture {
        fn new() -> Fixture {
            let work = tempfile::tempdir().unwrap();
            let sandbox = work.path().join("sandbox");
            fs::create_dir(&sandbox).unwrap();
            fs::create_dir_all(work.path().join("volumes/roles/web/v")).unwrap();
            Fixture { work, sandbox }
        }

        fn link(&self, resources: &Resources, owner: FileOwner) -> Result<(), LinkError> {
            link(
                File::open(&self.sandbox).unwrap(),
                &claim(self.work.path(), resources, owner)?,
                owner,
            )
        }
    }

    /// Regression test: a task could mount a subdirectory of a shared volume, although the task's
    /// user had no permission to enter the volume.
    #[test]
    fn path_in_a_volume_needs_permission_to_search_the_directories_above_it() {
        let fixture = Fixture::new();
        let volumes = claim(fixture.work.path(), &resources("v", "data", true), NOBODY).unwrap();
        let volume = &volumes[0];
        fs::set_permissions(&volume.path, fs::Permissions::from_mode(0o700)).unwrap();
        fs::create_dir(volume.path.join("open")).unwrap();
        let inode = fs::metadata(volume.path.join("open")).unwrap().ino();

        let look_up = |id: u32, has_user_namespace: bool| {
            let user = FileAccess { uid: id, gid: id, groups: &[] };
            volume
                .look_up(Path::new("open"), user, has_user_namespace)
                .map_err(|error| error.kind())
        };
        let denied = Err(io::ErrorKind::PermissionDenied);

        assert_eq!(look_up(NOBODY.uid, false), Ok(inode));
        assert_eq!(look_up(4001, false), denied);
        assert_eq!(look_up(HOST_ID_OF_ROOT, true), denied);

        chown(&volume.path, Some(HOST_ID_OF_ROOT + 999), None).unwrap();
        assert_eq!(look_up(HOST_ID_OF_ROOT, true), Ok(inode));
        assert_eq!(look_up(4001, false), denied);
    }

    #[test]
    fn links_volume_at_container_path_and_sets_owner() {
        let fixture = Fixture::new();
        fixture.link(&resources("v", "data", false), NOBODY).unwrap();
        let volume = fixture.work.path().join("volumes/roles/web/v");
        assert_eq!(fs::read_link(fixture.sandbox.join("data")).unwrap(), volume);
        assert_eq!(fs::metadata(&volume).unwrap().uid(), 65534);
        fixture.link(&resources("v", "deep/er/data", false), NOBODY).unwrap();
        assert_eq!(fs::read_link(fixture.sandbox.join("deep/er/data")).unwrap(), volume);
        assert_eq!(fs::metadata(fixture.sandbox.join("deep/er")).unwrap().uid(), 65534);
    }

    #[test]
    fn a_shared_volume_keeps_its_first_user() {
        let fixture = Fixture::new();
        let volume = fixture.work.path().join("volumes/roles/web/v");
        fixture.link(&resources("v", "a", true), NOBODY).unwrap();
        fixture.link(&resources("v", "b", true), FileOwner { uid: 1, gid: 1 }).unwrap();
        assert_eq!(fs::metadata(&volume).unwrap().uid(), 65534);
        fixture.link(&resources("v", "c", false), FileOwner { uid: 1, gid: 1 }).unwrap();
        assert_eq!(fs::metadata(&volume).unwrap().uid(), 1);
    }

    #[test]
    fn rejects_paths_that_escape_sandbox() {
        let fixture = Fixture::new();
        symlink("/etc", fixture.sandbox.join("out")).unwrap();
        fs::write(fixture.sandbox.join("there"), "x").unwrap();

        for path in ["out/data", "there", "there/data", "/data", "../data", "a/../../b", "."] {
            fixture.link(&resources("v", path, false), NOBODY).expect_err(path);
        }
        assert!(!Path::new("/etc/data").exists() && !fixture.work.path().join("data").exists());

        // Linking also fails if the volume's directory was replaced with a symbolic link.
        let volume = fixture.work.path().join("volumes/roles/web/v");
        fs::remove_dir(&volume).unwrap();
        symlink("/etc", &volume).unwrap();
        fixture.link(&resources("v", "data", false), NOBODY).expect_err("a link");
        fixture.link(&resources("w", "data", false), NOBODY).expect_err("missing");
    }
}
