//! Mounts a volume into a running container, for an executor that receives a task with a new
//! volume.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use mezzo_agent_sys::{
    MountRestriction, PidFd, allow_writing, attach_mount, copy_mount, forbid, in_mount_namespace,
};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sys::stat::{Mode, fstat, mkdirat, stat};

use super::VolumeRoot;

const READABLE: Mode = Mode::from_bits_truncate(0o755);

/// Mounts the volume at `path` in the mount namespace of `process`, unless it is already visible.
/// Blocks briefly.
pub(crate) fn mount_into_container(
    path: &Path,
    roots: &[VolumeRoot],
    process: &PidFd,
) -> io::Result<()> {
    let Some(root) = roots.iter().map(VolumeRoot::path).find(|root| path.starts_with(root)) else {
        // The volume is not below a hidden directory, so the container can see it already.
        return Ok(());
    };

    let directory = open_directory(path)?;
    let volume_stat = fstat(&directory)?;
    let mount = copy_mount(directory.as_fd())?;
    let target = CString::new(path.as_os_str().as_bytes())?;

    in_mount_namespace(process.as_fd(), || {
        if stat(path).is_ok_and(|current| {
            (current.st_dev, current.st_ino) == (volume_stat.st_dev, volume_stat.st_ino)
        }) {
            return Ok(());
        }
        make_mount_point(root, path)?;
        attach_mount(mount.as_fd(), &target)?;
        forbid(&target, MountRestriction::Privileges)
    })
}

/// Creates the mount point `path` below `root`, a directory that holds volumes. In the container, a
/// read-only file system is mounted over `root` to hide its contents. This function therefore
/// creates the directories through a writable copy of that mount.
///
/// The same file system is mounted over the container's other hidden directories, so the new, empty
/// directories may appear there too.
fn make_mount_point(root: &Path, path: &Path) -> io::Result<()> {
    let relative = path.strip_prefix(root).map_err(io::Error::other)?;
    let writable_mount = copy_mount(open_directory(root)?.as_fd())?;
    allow_writing(writable_mount.as_fd())?;

    let mut directory = PathBuf::new();
    for name in relative {
        directory.push(name);
        match mkdirat(&writable_mount, &directory, READABLE) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(())
}

fn open_directory(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    Ok(open(path, flags, Mode::empty())?)
}
