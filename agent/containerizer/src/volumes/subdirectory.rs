//! The directory in a persistent volume that a Docker container mounts instead of the whole volume.
//!
//! Only its owner may enter a volume, which keeps the host's users out. A subdirectory can be open
//! to all users of an image.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, fchown};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, openat, renameat};
use nix::sys::stat::{Mode, mkdirat};
use nix::unistd::{UnlinkatFlags, unlinkat};

use crate::sandbox::FileOwner;

/// The name of a new directory until it has its owner and mode.
const DRAFT: &str = ".mezzo-draft";

/// Creates the directory `name` in a volume, unless that name exists. No task may be using the
/// volume.
pub(crate) fn create_subdirectory(
    volume: &Path,
    name: &Path,
    owner: FileOwner,
    mode: u32,
) -> io::Result<()> {
    if volume.join(name).symlink_metadata().is_ok() {
        return Ok(());
    }

    let volume = File::open(volume)?;
    match unlinkat(&volume, DRAFT, UnlinkatFlags::RemoveDir) {
        Err(Errno::ENOENT) => {}
        removed => removed?,
    }
    mkdirat(&volume, DRAFT, Mode::S_IRWXU)?;

    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let draft = File::from(openat(&volume, DRAFT, flags, Mode::empty())?);
    fchown(&draft, Some(owner.uid), Some(owner.gid))?;
    draft.set_permissions(Permissions::from_mode(mode))?;
    Ok(renameat(&volume, DRAFT, &volume, name)?)
}
