//! The owner and the mode of a file.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{PermissionsExt, lchown};
use std::path::Path;

use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;
use serde::Serialize;

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Ownership {
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
}

impl Ownership {
    /// Changes a file, or a link itself.
    pub fn apply(self, path: &Path) -> io::Result<()> {
        // A change of the owner clears the bits for setuid and setgid, so it comes first.
        let Ownership { uid, gid, .. } = self;
        lchown(path, Some(uid), Some(gid)).map_err(|error| match error.kind() {
            ErrorKind::InvalidInput => io::Error::other(format!(
                "the owner {uid}:{gid} is not supported; choose ids up to 65535 with --chown"
            )),
            _ => error,
        })?;
        if path.is_symlink() {
            return Ok(());
        }
        fs::set_permissions(path, Permissions::from_mode(self.mode))
    }

    /// Like [`apply`](Self::apply), and also sets the time of the last modification.
    pub fn apply_with_time(self, path: &Path, time: TimeSpec) -> io::Result<()> {
        self.apply(path)?;
        Ok(utimensat(AT_FDCWD, path, &time, &time, UtimensatFlags::NoFollowSymlink)?)
    }
}
