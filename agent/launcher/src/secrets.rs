//! Secret files that exist only in the memory of one container.

use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{PermissionsExt, fchown};
use std::path::PathBuf;

use mezzo_agent_container::{ProcessSpec, SecretOwner};
use nix::fcntl::{OFlag, open};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::Mode;

use crate::mounts::descriptor_path;

/// Directory of the secret files in the sandbox.
pub const SECRETS: &str = ".secrets";
/// Mode of a secret file that only the container's user can read.
pub const PRIVATE_FILE_MODE: u32 = 0o400;
/// Default mode in an image. Many entrypoints start as root, and read their files after switching
/// to another user.
pub const IMAGE_FILE_MODE: u32 = 0o444;

/// Mounts a ramfs at `.secrets` in the working directory, and writes the secrets to it. A ramfs is
/// never swapped to disk. It exists only in the container's mount namespace, so no mode opens a
/// file to the other users of the host.
pub(crate) fn mount_secrets(spec: &ProcessSpec) -> io::Result<()> {
    let any_mode_has = |bits: u32| spec.secret_modes.iter().any(|mode| mode & bits != 0);
    let mut flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    flags.set(MsFlags::MS_NOEXEC, !any_mode_has(0o111));
    let has_other_readers = any_mode_has(0o077) || !spec.secret_owners.is_empty();
    let options = if has_other_readers { "mode=0511" } else { "mode=0500" };

    // Name the mount point by its descriptor instead of its path, because the task's user could
    // replace the path with a symbolic link.
    let mount_point = open_secrets_dir()?;
    mount(
        Some("secrets"),
        descriptor_path(&mount_point).as_str(),
        Some("ramfs"),
        flags,
        Some(options),
    )?;

    let ramfs_root = open_secrets_dir()?;
    let ramfs_path = PathBuf::from(descriptor_path(&ramfs_root));
    let user = SecretOwner { uid: spec.uid, gid: spec.gid };
    for (number, secret) in (0_u32..).zip(&spec.secrets) {
        let owner = spec.secret_owners.get(&number).unwrap_or(&user);
        let mode = spec.secret_modes.get(number as usize).copied().unwrap_or(PRIVATE_FILE_MODE);
        let mut file = File::create_new(ramfs_path.join(number.to_string()))?;
        file.set_permissions(Permissions::from_mode(mode))?;
        file.write_all(secret)?;
        fchown(&file, Some(owner.uid), Some(owner.gid))?;
    }
    fchown(&ramfs_root, Some(spec.uid), Some(spec.gid))?;

    let flags = flags | MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY;
    Ok(mount(None::<&str>, &ramfs_path, None::<&str>, flags, None::<&str>)?)
}

fn open_secrets_dir() -> io::Result<OwnedFd> {
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    Ok(open(SECRETS, flags, Mode::empty())?)
}
