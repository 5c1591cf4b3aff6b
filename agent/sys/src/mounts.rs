//! Descriptor-based mounts and mount attributes. Requires Linux 5.12.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::ptr::null;

use crate::descriptor::owned_fd;

const AT_RECURSIVE: libc::c_int = 0x8000;
const MOVE_MOUNT_F_EMPTY_PATH: libc::c_uint = 0x4;
const MOVE_MOUNT_T_EMPTY_PATH: libc::c_uint = 0x40;
const MOVE_MOUNT_BENEATH: libc::c_uint = 0x200;
const FSOPEN_CLOEXEC: libc::c_uint = 1;
const FSMOUNT_CLOEXEC: libc::c_uint = 1;
const FSCONFIG_SET_STRING: libc::c_uint = 1;
const FSCONFIG_CMD_CREATE: libc::c_uint = 6;

/// A restriction on a mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MountRestriction {
    Writing,
    /// Forbids setuid programs and device nodes (`nosuid`, `nodev`).
    Privileges,
}

/// Creates a detached recursive bind mount of `directory`.
pub fn copy_mount(directory: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    let flags =
        libc::OPEN_TREE_CLONE as libc::c_int | libc::O_CLOEXEC | libc::AT_EMPTY_PATH | AT_RECURSIVE;
    // SAFETY: passes an open descriptor, a C string and flags.
    let mount =
        unsafe { libc::syscall(libc::SYS_open_tree, directory.as_raw_fd(), c"".as_ptr(), flags) };
    // SAFETY: open_tree returns a new descriptor.
    unsafe { owned_fd(mount) }
}

/// Creates a detached tmpfs on which setuid programs gain no privileges. `options` are pairs of
/// name and value; see tmpfs(5).
pub fn create_tmpfs(options: &[(&CStr, &CStr)]) -> io::Result<OwnedFd> {
    // SAFETY: passes a C string and flags, and gets a new descriptor.
    let context =
        unsafe { owned_fd(libc::syscall(libc::SYS_fsopen, c"tmpfs".as_ptr(), FSOPEN_CLOEXEC)) }?;

    let settings =
        options.iter().map(|(name, value)| (FSCONFIG_SET_STRING, name.as_ptr(), value.as_ptr()));
    for (command, name, value) in settings.chain([(FSCONFIG_CMD_CREATE, null(), null())]) {
        // SAFETY: passes an open descriptor and two C strings. `FSCONFIG_CMD_CREATE` takes null
        // pointers instead.
        if unsafe {
            libc::syscall(libc::SYS_fsconfig, context.as_raw_fd(), command, name, value, 0)
        } != 0
        {
            return Err(io::Error::last_os_error());
        }
    }

    // SAFETY: passes an open descriptor and flags, and gets a new descriptor.
    unsafe {
        owned_fd(libc::syscall(
            libc::SYS_fsmount,
            context.as_raw_fd(),
            FSMOUNT_CLOEXEC,
            libc::MOUNT_ATTR_NOSUID,
        ))
    }
}

/// Attaches a [copied](copy_mount) mount at `path`, which must exist.
pub fn attach_mount(mount: BorrowedFd<'_>, path: &CStr) -> io::Result<()> {
    move_mount(mount, libc::AT_FDCWD, path, 0)
}

/// Attaches a [copied](copy_mount) mount at an open file or directory.
pub fn attach_mount_at(mount: BorrowedFd<'_>, target: BorrowedFd<'_>) -> io::Result<()> {
    move_mount(mount, target.as_raw_fd(), c"", MOVE_MOUNT_T_EMPTY_PATH)
}

/// Attaches a detached mount from [`copy_mount`] at `/`, underneath the current root mount.
/// Unmounting the current root then reveals the new mount. Fails with `EINVAL` on kernels without
/// `MOVE_MOUNT_BENEATH` (before Linux 6.5).
pub fn attach_beneath_root(mount: BorrowedFd<'_>) -> io::Result<()> {
    move_mount(mount, libc::AT_FDCWD, c"/", MOVE_MOUNT_BENEATH)
}

fn move_mount(
    mount: BorrowedFd<'_>,
    directory: libc::c_int,
    path: &CStr,
    flags: libc::c_uint,
) -> io::Result<()> {
    // SAFETY: passes an open descriptor, two C strings and integers.
    let result = unsafe {
        libc::syscall(
            libc::SYS_move_mount,
            mount.as_raw_fd(),
            c"".as_ptr(),
            directory,
            path.as_ptr(),
            MOVE_MOUNT_F_EMPTY_PATH | flags,
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

const UNCHANGED: libc::mount_attr =
    libc::mount_attr { attr_set: 0, attr_clr: 0, propagation: 0, userns_fd: 0 };

impl MountRestriction {
    fn attributes(self) -> libc::mount_attr {
        let attr_set = match self {
            MountRestriction::Writing => libc::MOUNT_ATTR_RDONLY,
            MountRestriction::Privileges => libc::MOUNT_ATTR_NOSUID | libc::MOUNT_ATTR_NODEV,
        };
        libc::mount_attr { attr_set, ..UNCHANGED }
    }
}

/// Restricts the mount at `path` and all mounts below it, in this namespace.
pub fn forbid(path: &CStr, restriction: MountRestriction) -> io::Result<()> {
    change_attributes(libc::AT_FDCWD, path, AT_RECURSIVE, restriction.attributes())
}

/// Restricts an open mount and all mounts below it.
pub fn forbid_at(mount: BorrowedFd<'_>, restriction: MountRestriction) -> io::Result<()> {
    change_attributes(
        mount.as_raw_fd(),
        c"",
        libc::AT_EMPTY_PATH | AT_RECURSIVE,
        restriction.attributes(),
    )
}

/// Restricts an open mount, but not the mounts below it.
pub fn forbid_only_at(mount: BorrowedFd<'_>, restriction: MountRestriction) -> io::Result<()> {
    change_attributes(mount.as_raw_fd(), c"", libc::AT_EMPTY_PATH, restriction.attributes())
}

/// Makes an open mount and all mounts below it read-only and private. Otherwise a file system that
/// the host mounts there later would appear in the mount, and would be writable.
pub fn seal_read_only(mount: BorrowedFd<'_>) -> io::Result<()> {
    let attributes = libc::mount_attr {
        propagation: libc::MS_PRIVATE,
        ..MountRestriction::Writing.attributes()
    };
    change_attributes(mount.as_raw_fd(), c"", libc::AT_EMPTY_PATH | AT_RECURSIVE, attributes)
}

/// Makes a detached bind mount from [`copy_mount`] writable, even if the original mount is
/// read-only.
pub fn allow_writing(mount: BorrowedFd<'_>) -> io::Result<()> {
    let attributes = libc::mount_attr { attr_clr: libc::MOUNT_ATTR_RDONLY, ..UNCHANGED };
    change_attributes(mount.as_raw_fd(), c"", libc::AT_EMPTY_PATH, attributes)
}

/// Makes a detached mount from [`copy_mount`] id-mapped: if a file's owner on disk is id N, its
/// owner is also id N inside `user_namespace`. Fails with `EINVAL` if the file system does not
/// support id-mapped mounts.
pub fn map_ids(mount: BorrowedFd<'_>, user_namespace: BorrowedFd<'_>) -> io::Result<()> {
    let userns_fd = u64::from(user_namespace.as_raw_fd().unsigned_abs());
    let attributes = libc::mount_attr { attr_set: libc::MOUNT_ATTR_IDMAP, userns_fd, ..UNCHANGED };
    change_attributes(mount.as_raw_fd(), c"", libc::AT_EMPTY_PATH | AT_RECURSIVE, attributes)
}

/// Changes the mount at `path`, which is relative to `directory`; see mount_setattr(2).
fn change_attributes(
    directory: libc::c_int,
    path: &CStr,
    flags: libc::c_int,
    attributes: libc::mount_attr,
) -> io::Result<()> {
    // SAFETY: passes integers, a C string, and a struct with its size, which the kernel only reads.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            directory,
            path.as_ptr(),
            flags,
            &raw const attributes,
            size_of::<libc::mount_attr>(),
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Runs `work` in the mount namespace of the process `pidfd`.
///
/// A temporary thread enters the namespace, so other threads are unaffected.
pub fn in_mount_namespace<T: Send>(
    pidfd: BorrowedFd<'_>,
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().name("enters-mounts".to_owned());
        let thread = builder.spawn_scoped(scope, || {
            // Give this thread its own root and working directory. `setns` refuses to change the
            // mount namespace of a thread that shares them with other threads.
            //
            // SAFETY: takes no pointers; changes this thread only.
            let unshared = unsafe { libc::unshare(libc::CLONE_FS) } == 0;
            // SAFETY: takes no pointers; changes this thread only.
            if !unshared || unsafe { libc::setns(pidfd.as_raw_fd(), libc::CLONE_NEWNS) } != 0 {
                return Err(io::Error::last_os_error());
            }
            work()
        })?;

        thread.join().unwrap_or_else(|_| {
            Err(io::Error::other(
                "the thread that entered the container's mount namespace panicked",
            ))
        })
    })
}
