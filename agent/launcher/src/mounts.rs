//! Mounts the volumes of a container.
//!
//! Each volume's source is opened while the host's files are still visible, and is mounted after
//! they have been hidden. This code runs as root on paths that a task or its image controls. It
//! therefore never follows procfs magic links, such as `/proc/self/fd/N`, which could lead out of
//! the container.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use mezzo_agent_container::{Link, Mount, MountSource, SANDBOX_IN_IMAGE};
use mezzo_agent_sys::{
    MountRestriction, attach_mount_at, copy_mount, forbid_at, forbid_only_at, map_ids,
    seal_read_only,
};
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, AtFlags, OFlag, OpenHow, ResolveFlag, openat2};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::{Mode, SFlag, fstat, fstatat, mkdirat, mknodat, stat};
use nix::unistd::{
    Gid, Uid, UnlinkatFlags, fchdir, fchownat, setfsgid, setfsuid, setgroups, symlinkat, unlinkat,
};

use crate::overlay::Overlays;
use crate::request_error::RequestError;

/// Maximum number of mounts of a container. The source of each mount takes a file descriptor until
/// it is mounted.
const MOUNTS_MAX: usize = 512;

/// Owners of the mount points that have to be created.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Owners {
    /// Host uid and gid of the container's user, who owns the sandbox.
    pub user: (u32, u32),
    /// Host id of root in the container.
    pub root: u32,
}

/// Validates the mounts of a request.
pub(crate) fn check_mounts(mounts: &[Mount], has_rootfs: bool) -> Result<(), RequestError> {
    if mounts.len() > MOUNTS_MAX {
        return Err(RequestError::TooManyMounts { count: mounts.len(), limit: MOUNTS_MAX });
    }

    for Mount { target, source, .. } in mounts {
        let target = path(target);
        if source.is_none() {
            return Err(RequestError::NoMountSource(target.to_owned()));
        }
        if target.is_absolute() && !has_rootfs {
            return Err(RequestError::MountNeedsImage(target.to_owned()));
        }
    }
    Ok(())
}

/// A volume whose source has been opened, but which is not yet mounted in the container.
pub(crate) struct OpenMount<'a> {
    mount: &'a Mount,
    /// A detached copy of the source; `None` for a tmpfs, and for an anonymous volume that is
    /// skipped.
    source: Option<OwnedFd>,
}

impl<'a> OpenMount<'a> {
    /// Opens the source of a volume, so that it can be mounted in the container later. This
    /// process's working directory must be the sandbox, because a relative source path is resolved
    /// there.
    pub fn new(
        mount: &'a Mount,
        overlays: &mut Overlays<'_>,
        user_namespace: Option<BorrowedFd<'_>>,
        owners: Owners,
    ) -> io::Result<Self> {
        let source = match &mount.source {
            None | Some(MountSource::Tmpfs(_) | MountSource::RootfsPath(_)) => {
                return Ok(OpenMount { mount, source: None });
            }
            Some(MountSource::Device(node)) => {
                let node = copy_mounts_at(path(node))?;
                return match file_type(&node)? {
                    SFlag::S_IFCHR | SFlag::S_IFBLK => Ok(OpenMount { mount, source: Some(node) }),
                    _ => Err(Errno::ENODEV.into()),
                };
            }
            Some(MountSource::Path(source)) if path(source).is_relative() => {
                copy_mount(open_or_create(path(source), true, owners)?.as_fd())?
            }
            Some(MountSource::Path(source)) => copy_mounts_at(path(source))?,
            Some(MountSource::IdMappedPath(source)) => {
                let copy = copy_mounts_at(path(source))?;
                match user_namespace.map(|namespace| map_ids(copy.as_fd(), namespace)) {
                    // On `EINVAL`, use the mount without id mapping: NFS and some other file
                    // systems do not support id-mapped mounts.
                    Some(Err(error)) if error.raw_os_error() != Some(Errno::EINVAL as i32) => {
                        return Err(error);
                    }
                    _ => copy,
                }
            }
            Some(MountSource::Overlay(overlay)) => copy_mount(overlays.mount(overlay)?.as_fd())?,
        };

        if mount.source_inode != 0 && fstat(&source)?.st_ino != mount.source_inode {
            return Err(Errno::ESTALE.into());
        }

        forbid_at(source.as_fd(), MountRestriction::Privileges)?;
        if mount.read_only && !matches!(mount.source, Some(MountSource::Overlay(_))) {
            seal_read_only(source.as_fd())?;
        }
        Ok(OpenMount { mount, source: Some(source) })
    }

    /// Opens the source if it is in the image. Call it inside the container's root, before any
    /// volume is attached.
    pub fn open_in_rootfs(&mut self, owners: Owners) -> io::Result<()> {
        let Some(MountSource::RootfsPath(source)) = &self.mount.source else { return Ok(()) };
        let is_new = open_path(path(source), ResolveFlag::RESOLVE_NO_MAGICLINKS).is_err();
        let directory = match open_or_create(path(source), true, owners) {
            // A dangling symbolic link has no files to show.
            Err(Errno::EEXIST) => return Ok(()),
            opened => opened?,
        };

        // A mount here would hide the volumes in the sandbox.
        if contains_sandbox(&directory)? {
            return Ok(());
        }
        if is_new && is_in_image(&directory)? {
            let (uid, gid) = owners.user;
            fchownat(&directory, "", Some(uid.into()), Some(gid.into()), AtFlags::AT_EMPTY_PATH)?;
        }

        let source = copy_mount(directory.as_fd())?;
        if self.mount.read_only {
            seal_read_only(source.as_fd())?;
        }
        self.source = Some(source);
        Ok(())
    }

    pub fn target(&self) -> &'a Path {
        path(&self.mount.target)
    }

    /// Mounts the volume at its target path. This process's working directory must be the sandbox
    /// as the container sees it, because a relative target is resolved there.
    pub fn attach(&self, owners: Owners) -> io::Result<()> {
        if let Some(source) = &self.source {
            let is_directory = file_type(source)? == SFlag::S_IFDIR;
            let target = self.open_target(is_directory, owners)?;
            return attach_mount_at(source.as_fd(), target.as_fd());
        }
        if matches!(self.mount.source, Some(MountSource::RootfsPath(_))) {
            return Ok(());
        }

        // As in Docker, a tmpfs takes the mode of the directory that it covers.
        let covered = open_path(self.target(), ResolveFlag::RESOLVE_NO_MAGICLINKS).and_then(fstat);
        let mode = covered.map_or(0o1777, |directory| directory.st_mode & 0o7777);
        let mut options = vec![format!("mode={mode:o},uid={0},gid={0}", owners.root)];
        if let Some(MountSource::Tmpfs(bytes @ 1..)) = self.mount.source {
            options.push(format!("size={bytes}"));
        }
        options.extend_from_slice(&self.mount.tmpfs_options);

        let mut flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        flags.set(MsFlags::MS_NOEXEC, self.mount.tmpfs_no_exec);
        mount_tmpfs_at(&self.open_target(true, owners)?, flags, &options.join(","))
    }

    /// Makes a tmpfs or an image read-only if that was requested. Call it after all volumes are
    /// attached, because their mount points may have to be created in this volume.
    pub fn finish(&self) -> io::Result<()> {
        if !self.mount.read_only {
            return Ok(());
        }

        match (&self.mount.source, &self.source) {
            (Some(MountSource::Tmpfs(_)), _) => {
                let tmpfs = open_path(self.target(), ResolveFlag::RESOLVE_NO_MAGICLINKS)?;
                forbid_only_at(tmpfs.as_fd(), MountRestriction::Writing)
            }
            (Some(MountSource::Overlay(_)), Some(overlay)) => {
                forbid_only_at(overlay.as_fd(), MountRestriction::Writing)
            }
            _ => Ok(()),
        }
    }

    /// Mounts the source over a file of the host, if that file exists. A symbolic link is covered
    /// itself: the kernel would drop a mount on the link's destination when a program such as
    /// systemd-resolved replaces that file.
    pub fn cover_host_file(&self) -> io::Result<()> {
        let source = self.source.as_ref().ok_or(Errno::EINVAL)?;
        let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC);
        match openat2(AT_FDCWD, self.target(), how) {
            Err(Errno::ENOENT) => Ok(()),
            target => attach_mount_at(source.as_fd(), target?.as_fd()),
        }
    }

    /// Opens the mount point, and refuses a link to the container's root directory. A process that
    /// joins the container later, such as a command check, would get a volume on `/` as its root
    /// directory.
    fn open_target(&self, is_directory: bool, owners: Owners) -> io::Result<OwnedFd> {
        let covered = if self.mount.covers_link { open_link(self.target()).ok() } else { None };
        let target = match covered {
            Some(file) => file,
            None => open_or_create(self.target(), is_directory, owners)?,
        };

        let found = fstat(&target)?;
        let root = stat("/")?;
        if (found.st_dev, found.st_ino) == (root.st_dev, root.st_ino) {
            return Err(Errno::EINVAL.into());
        }
        Ok(target)
    }
}

/// Mounts a tmpfs at `target`. mount(2) needs a path, and `/proc/self/fd` may not exist in the
/// container yet, so this temporarily changes to `target` and mounts at `.`.
fn mount_tmpfs_at(target: &OwnedFd, flags: MsFlags, options: &str) -> io::Result<()> {
    let sandbox = open_without_links(Path::new("."))?;
    fchdir(target)?;
    mount(Some("tmpfs"), ".", Some("tmpfs"), flags, Some(options))?;
    Ok(fchdir(sandbox)?)
}

/// Returns a detached copy of the mounts at and below `source`.
pub(crate) fn copy_mounts_at(source: &Path) -> io::Result<OwnedFd> {
    copy_mount(open_without_links(source)?.as_fd())
}

fn open_without_links(path: &Path) -> Result<OwnedFd, Errno> {
    let mut resolve = ResolveFlag::RESOLVE_NO_SYMLINKS;
    resolve.set(ResolveFlag::RESOLVE_BENEATH, path.is_relative());
    open_path(path, resolve)
}

/// Opens an absolute path in the container without following its last component.
fn open_link(path: &Path) -> Result<OwnedFd, Errno> {
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC);
    openat2(AT_FDCWD, path, how.resolve(ResolveFlag::RESOLVE_NO_MAGICLINKS))
}

fn open_path(path: &Path, resolve: ResolveFlag) -> Result<OwnedFd, Errno> {
    openat2(AT_FDCWD, path, OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(resolve))
}

/// Opens a path in the container, and creates it and its parents if necessary.
///
/// Symbolic links are followed only if `path` is absolute. They cannot lead out of the container,
/// because this process has already switched to the container's root directory.
pub(crate) fn open_or_create(
    path: &Path,
    is_directory: bool,
    owners: Owners,
) -> Result<OwnedFd, Errno> {
    let open = |path: &Path| match path {
        _ if path.is_absolute() => open_path(path, ResolveFlag::RESOLVE_NO_MAGICLINKS),
        _ if path.as_os_str().is_empty() => open_without_links(Path::new(".")),
        _ => open_without_links(path),
    };

    // Open the nearest ancestor that exists.
    let mut missing = Vec::new();
    let mut ancestors = path.ancestors();
    let mut opened = loop {
        let ancestor = ancestors.next().ok_or(Errno::ENOENT)?;
        match open(ancestor) {
            Err(Errno::ENOENT) => missing.push(ancestor),
            opened => break opened?,
        }
    };

    let root = (owners.root, owners.root);
    if !missing.is_empty() {
        let search = || check_search_permission(&opened, path.is_absolute());
        match as_user(owners.user, search) {
            Err(_) if path.is_absolute() => as_user(root, search)?,
            checked => checked?,
        }
    }

    while let Some(next) = missing.pop() {
        let name = next.file_name().ok_or(Errno::ENOENT)?;
        let create = || {
            if is_directory || !missing.is_empty() {
                mkdirat(&opened, name, Mode::from_bits_truncate(0o755))
            } else {
                mknodat(&opened, name, SFlag::S_IFREG, Mode::from_bits_truncate(0o644), 0)
            }
        };
        if path.is_relative() {
            as_user(owners.user, create)?;
        } else if is_in_image(&opened)? {
            // The parent directory is in the container's own image, not on a volume of the host. So
            // it is safe to create the path as root, bypassing permission checks.
            create()?;
            let uid = Uid::from_raw(owners.root);
            let gid = Gid::from_raw(owners.root);
            fchownat(&opened, name, Some(uid), Some(gid), AtFlags::AT_SYMLINK_NOFOLLOW)?;
        } else {
            as_user(root, create).or_else(|_| as_user(owners.user, create))?;
        }
        opened = open(next)?;
    }
    Ok(opened)
}

/// Creates a symbolic link. Call it inside the container's root.
pub(crate) fn create_link(link: &Link, owners: Owners) -> Result<(), Errno> {
    let location = path(&link.path);
    let (parent, name) = location.parent().zip(location.file_name()).ok_or(Errno::EINVAL)?;
    let parent = open_or_create(parent, true, owners)?;

    let create = || symlinkat(path(&link.target), &parent, name);
    if is_in_image(&parent)? {
        match unlinkat(&parent, name, UnlinkatFlags::NoRemoveDir) {
            Ok(()) | Err(Errno::ENOENT) => create(),
            failed => failed,
        }
    } else {
        // Replace nothing outside the image: a privileged container has the host's `/dev`.
        match as_user((owners.root, owners.root), create) {
            Err(Errno::EEXIST) => Ok(()),
            created => created,
        }
    }
}

/// Returns whether `directory` is the sandbox or one of its ancestors. Call it inside the
/// container's root.
fn contains_sandbox(directory: &OwnedFd) -> Result<bool, Errno> {
    let found = fstat(directory)?;
    let mut ancestors = Path::new(SANDBOX_IN_IMAGE).ancestors().flat_map(stat);
    Ok(ancestors.any(|ancestor| (ancestor.st_dev, ancestor.st_ino) == (found.st_dev, found.st_ino)))
}

fn is_in_image(file: &OwnedFd) -> Result<bool, Errno> {
    Ok(fstat(file)?.st_dev == stat("/")?.st_dev)
}

/// Checks that this process has search permission on `directory` and each directory above it. The
/// check stops at the image if `directory` was opened by an absolute path, and otherwise at the
/// sandbox.
///
/// The check follows `..` instead of resolving the original path again, because a task could change
/// that path.
fn check_search_permission(directory: &OwnedFd, is_absolute: bool) -> Result<(), Errno> {
    let top = stat(if is_absolute { "/" } else { "." })?;
    // If the walk never reaches `top`, it ends with `ENAMETOOLONG`.
    let mut ancestor = PathBuf::new();
    loop {
        let found = fstatat(directory, &ancestor, AtFlags::AT_EMPTY_PATH)?;
        if found.st_dev == top.st_dev && (is_absolute || found.st_ino == top.st_ino) {
            return Ok(());
        }
        ancestor.push("..");
    }
}

/// Runs `change` with the file system permissions of the given user, so that a mount point on a
/// host volume is created only where the task itself could create it. While the file system uid is
/// not 0, the kernel disables the capabilities that let root bypass file permissions.
fn as_user((uid, gid): (u32, u32), change: impl Fn() -> Result<(), Errno>) -> Result<(), Errno> {
    setgroups(&[])?;
    let previous = (setfsgid(Gid::from_raw(gid)), setfsuid(Uid::from_raw(uid)));
    let changed = change();
    setfsuid(previous.1);
    setfsgid(previous.0);
    changed
}

fn file_type(file: &OwnedFd) -> Result<SFlag, Errno> {
    Ok(SFlag::from_bits_truncate(fstat(file)?.st_mode) & SFlag::S_IFMT)
}

pub(crate) fn path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

/// Returns a path that names an open file. It is valid while the host's `/proc` is visible.
pub(crate) fn descriptor_path(file: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}
