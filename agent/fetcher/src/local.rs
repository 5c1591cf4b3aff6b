//! Opening local files for a task.
//!
//! A task must not be able to fetch a file that it could not read itself. So the agent opens the
//! file with the permissions of the task's user. It also refuses files that are hidden from the
//! task, even if that user may read them: files on procfs, which show the environments of other
//! tasks, pinned eBPF objects, the directories of logged-in users in `/run/user`, and the agent's
//! files, including the sandboxes of other tasks.
//!
//! A task with an image can fetch only world-readable files. Such a task chooses its own user and
//! groups, and all such tasks map to the same user and group ids on the host. So these ids must not
//! give access to the host's files.
//!
//! All checks use the open file, because the path can change at any time.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::PathBuf;

use mezzo_agent_container::{UNMAPPED_ID, id_in_container};
use mezzo_agent_sys::{FileAccess, with_file_access};
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2};
use nix::sys::statfs::{BPF_FS_MAGIC, PROC_SUPER_MAGIC, fstatfs};
use nix::unistd::geteuid;

use crate::error::FetchFault;

/// Credentials that have only the permissions that a file grants to all users.
const ANY_USER: FileAccess<'_> = FileAccess { uid: UNMAPPED_ID, gid: UNMAPPED_ID, groups: &[] };

/// Device and inode numbers, which are the same through every bind mount.
type InodeId = (u64, u64);

fn inode_id(metadata: &Metadata) -> InodeId {
    (metadata.dev(), metadata.ino())
}

/// Opens a regular file as `user` (`None`: as the agent's user), unless it is one of `hidden` or
/// below one of them.
pub(crate) fn open(
    path: &str,
    user: Option<FileAccess<'_>>,
    hidden: &[PathBuf],
) -> Result<File, FetchFault> {
    // Look up the inodes of the hidden paths before switching to the task's user, who may lack
    // access to them. Skip paths that do not exist.
    let hidden: Vec<InodeId> =
        hidden.iter().flat_map(fs::metadata).map(|metadata| inode_id(&metadata)).collect();
    let open = || {
        let file = open_regular(path)?;
        if is_hidden(&file, &hidden).map_err(FetchFault::OpenSource)? {
            return Err(FetchFault::Hidden);
        }
        Ok(file)
    };

    // A non-root agent cannot switch users, and its tasks run as the agent's user.
    let user = match user {
        Some(user) if geteuid().is_root() => user,
        _ => return open(),
    };

    let (user, denied_fault) = match id_in_container(user.uid) {
        Some(_) => (ANY_USER, FetchFault::NotWorldReadable),
        None => (user, FetchFault::NotReadable { uid: user.uid }),
    };
    let opened = with_file_access(user, open).map_err(FetchFault::OpenSource)?;
    opened.map_err(|fault| match fault {
        FetchFault::OpenSource(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            denied_fault
        }
        fault => fault,
    })
}

fn open_regular(path: &str) -> Result<File, FetchFault> {
    // Open with `O_PATH` until the file's type is known. A normal open would block on a FIFO, and
    // could have side effects on a device.
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_NO_MAGICLINKS);
    let path_fd = openat2(AT_FDCWD, path, how).map_err(|errno| match errno {
        Errno::ELOOP => FetchFault::Links,
        errno => FetchFault::OpenSource(errno.into()),
    })?;

    let file_system = fstatfs(&path_fd).map_err(|errno| FetchFault::OpenSource(errno.into()))?;
    if file_system.filesystem_type() == PROC_SUPER_MAGIC {
        return Err(FetchFault::Procfs);
    }
    if file_system.filesystem_type() == BPF_FS_MAGIC {
        return Err(FetchFault::Hidden);
    }
    let path_file = File::from(path_fd);
    if !path_file.metadata().map_err(FetchFault::OpenSource)?.is_file() {
        return Err(FetchFault::NotAFile);
    }

    // Reopen the checked file for reading through `/proc/self/fd`, because its path may lead to
    // another file by now. Without `O_NONBLOCK`, a task could block this call by holding a lease on
    // the file (`F_SETLEASE`).
    File::options()
        .read(true)
        .custom_flags(nix::libc::O_NONBLOCK | nix::libc::O_NOCTTY)
        .open(format!("/proc/self/fd/{}", path_file.as_raw_fd()))
        .map_err(FetchFault::OpenSource)
}

/// Returns whether the file or one of its parent directories is in `hidden`. Runs with the
/// permissions of the task's user, because root may lack access on a network file system.
fn is_hidden(file: &File, hidden: &[InodeId]) -> io::Result<bool> {
    if hidden.contains(&inode_id(&file.metadata()?)) {
        return Ok(true);
    }
    // Ask the kernel for the path of the open file, which contains no symbolic links.
    let path = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
    for directory in path.ancestors().skip(1) {
        if hidden.contains(&inode_id(&fs::metadata(directory)?)) {
            return Ok(true);
        }
    }
    Ok(false)
}
