//! Opens directories of a pod or parent container to its children, which may run as different
//! users.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use mezzo_agent_container::{HOST_ID_OF_ROOT, id_in_container};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat};
use nix::sys::stat::{Mode, fchmod, fstat, mkdirat};

use super::{PersistentVolume, posix_acl};
use crate::sandbox::FileOwner;

const DIRECTORY: OFlag = OFlag::O_DIRECTORY.union(OFlag::O_NOFOLLOW).union(OFlag::O_CLOEXEC);
const ALL_USERS: Mode = Mode::from_bits_truncate(0o777);

/// Creates the missing directories of the relative `path` in `sandbox`, writable for all users.
/// Follows no symbolic links. Blocks.
pub(crate) fn share_directory(sandbox: &Path, path: &Path, owner: FileOwner) -> io::Result<()> {
    let mut directory = open(sandbox, DIRECTORY, Mode::empty())?;
    for name in path {
        match mkdirat(&directory, name, Mode::empty()) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(errno) => return Err(errno.into()),
        }
        directory = match openat(&directory, name, DIRECTORY, Mode::empty()) {
            // A file can be mounted as it is, and the launcher refuses a link.
            Err(Errno::ENOTDIR) => return Ok(()),
            opened => opened?,
        };

        // The empty mode marks a new directory, also if a concurrent launch has created it.
        if fstat(&directory)?.st_mode & ALL_USERS.bits() == 0 {
            fchown(&directory, Some(owner.uid), Some(owner.gid))?;
            fchmod(&directory, ALL_USERS)?;
        }
    }
    Ok(())
}

/// Opens a persistent volume of the parent to `user` without locking out the parent's other
/// children. The first writer becomes the owner, and each further user gets an ACL entry. A shared
/// resource may be in use outside the parent, so it keeps its permissions. Blocks.
pub(crate) fn share_volume(
    volume: &PersistentVolume,
    user: FileOwner,
    read_only: bool,
) -> io::Result<()> {
    // The tasks of a pod start concurrently. Lock the role's directory, because a task may lock the
    // volume itself.
    let role = File::open(volume.path.parent().unwrap_or(&volume.path))?;
    role.lock()?;
    if !read_only {
        super::link::set_owner(&volume.path, true, user)?;
    }

    let directory = File::from(open(&volume.path, DIRECTORY, Mode::empty())?);
    let owner = directory.metadata()?.uid();
    let is_root =
        user.uid == 0 || (user.uid == HOST_ID_OF_ROOT && id_in_container(owner).is_some());
    if volume.shared || is_root || user.uid == owner {
        return Ok(());
    }

    posix_acl::grant(&directory, user.uid, if read_only { 0o5 } else { 0o7 }).map_err(|error| {
        io::Error::other(format!(
            "the volume belongs to another user, and its POSIX ACL could not be extended: {error}"
        ))
    })
}
