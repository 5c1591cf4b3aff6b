//! Opens directories of a pod or parent container to its children, which may run as different users.

use std::io;
use std::os::unix::fs::fchown;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat};
use nix::sys::stat::{Mode, fchmod, fstat, mkdirat};

use super::PersistentVolume;
use crate::sandbox::FileOwner;

const DIRECTORY: OFlag = OFlag::O_DIRECTORY.union(OFlag::O_NOFOLLOW).union(OFlag::O_CLOEXEC);
const ALL_USERS: Mode = Mode::from_bits_truncate(0o777);

/// Creates the missing directories of the relative `path` in `sandbox`, writable for all users. Follows no symbolic
/// links. Blocks.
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

/// Lets `user` write to a persistent volume of its parent without locking out the parent's other children. A shared
/// resource may be in use outside the parent, so it keeps its mode.
pub(crate) fn share_volume(volume: &PersistentVolume, user: FileOwner) -> io::Result<()> {
    super::link::set_owner(&volume.path, true, user)?;
    if !volume.shared {
        fchmod(open(&volume.path, DIRECTORY, Mode::empty())?, ALL_USERS)?;
    }
    Ok(())
}
