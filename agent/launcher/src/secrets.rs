//! Secret files that exist only in the memory of one container.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{OpenOptionsExt, fchown};
use std::path::PathBuf;

use nix::fcntl::{OFlag, open};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::Mode;

use crate::mounts::descriptor_path;

/// Directory of the secret files in the sandbox.
pub const SECRETS: &str = ".secrets";

/// Mounts a ramfs at `.secrets` in the working directory, and writes the secrets to it so that only the given user can
/// read them. A ramfs is never swapped to disk, and disappears with the mount namespace.
pub(crate) fn mount_secrets(secrets: &[Vec<u8>], uid: u32, gid: u32) -> io::Result<()> {
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    // Name the mount point by its descriptor instead of its path, because the task's user could replace the path with a
    // symbolic link.
    let mount_point = open_secrets_dir()?;
    mount(
        Some("secrets"),
        descriptor_path(&mount_point).as_str(),
        Some("ramfs"),
        flags,
        Some("mode=0500"),
    )?;
    let ramfs_root = open_secrets_dir()?;
    let ramfs_path = PathBuf::from(descriptor_path(&ramfs_root));
    for (number, secret) in secrets.iter().enumerate() {
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o400)
            .open(ramfs_path.join(number.to_string()));
        let mut file: File = file?;
        file.write_all(secret)?;
        fchown(&file, Some(uid), Some(gid))?;
    }
    fchown(&ramfs_root, Some(uid), Some(gid))?;
    let flags = flags | MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY;
    Ok(mount(None::<&str>, &ramfs_path, None::<&str>, flags, None::<&str>)?)
}

fn open_secrets_dir() -> io::Result<OwnedFd> {
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    Ok(open(SECRETS, flags, Mode::empty())?)
}
