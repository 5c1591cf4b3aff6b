//! Builds the root file system of a container with an image.
//!
//! Such a container sees no host files except those that this module and the volumes add. A
//! container without an image instead starts with all host files, and `confinement` hides some of
//! them.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use mezzo_agent_container::Rootfs;
use mezzo_agent_sys::{MountRestriction, attach_beneath_root, attach_mount, copy_mount, forbid_at};
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::unistd::{chdir, chroot, fchdir, pivot_root};
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

use crate::cgroup_view::CgroupView;
use crate::mounts::{Owners, copy_mounts_at, open_or_create, path};
use crate::overlay::Overlays;
use crate::protocol::SANDBOX_IN_IMAGE;
use crate::terminals::mount_terminals;

const NOSUID_NOEXEC: MsFlags = MsFlags::MS_NOSUID.union(MsFlags::MS_NOEXEC);
const NONE: Option<&str> = None;

/// The future root file system of a container. Holds the mounted image, and detached copies of the
/// host's mounts that will be attached inside the image, such as the sandbox.
pub(crate) struct NewRoot<'a> {
    spec: &'a Rootfs,
    root: OwnedFd,
    sandbox: OwnedFd,
    cgroups: CgroupView,
    host_devices: Option<OwnedFd>,
    host_shared_memory: Option<OwnedFd>,
}

impl<'a> NewRoot<'a> {
    /// Mounts the image, and copies the host's mounts that the container needs. This process's
    /// working directory must be the sandbox, because the sandbox is opened as `.`.
    pub fn open(
        spec: &'a Rootfs,
        overlays: &mut Overlays<'_>,
        shares_ipc: bool,
    ) -> io::Result<Self> {
        let copy_if = |is_wanted: bool, source| {
            if is_wanted { copy_mounts_at(Path::new(source)).map(Some) } else { Ok(None) }
        };
        let new = NewRoot {
            spec,
            root: overlays.mount(&spec.overlay)?,
            sandbox: copy_mounts_at(Path::new("."))?,
            cgroups: if spec.host_cgroups {
                CgroupView::of_host()?
            } else {
                CgroupView::in_new_namespace()?
            },
            host_devices: copy_if(spec.privileged, "/dev")?,
            host_shared_memory: copy_if(shares_ipc, "/dev/shm")?,
        };

        forbid_at(new.sandbox.as_fd(), MountRestriction::Privileges)?;
        Ok(new)
    }

    /// Replaces the host's root with the image, and mounts `/dev`, `/sys` and the sandbox. The
    /// sandbox becomes the working directory.
    ///
    /// Does not mount `/proc`. The caller mounts it last, so that until then a symbolic link in the
    /// image cannot reach this process's open files through `/proc/self/fd`.
    pub fn enter(&self, devices: Option<&OwnedFd>, owners: Owners) -> io::Result<()> {
        replace_root(&self.root)?;

        if let Some(devices) = self.host_devices.as_ref().or(devices) {
            attach_mount(devices.as_fd(), c"/dev")?;
        }
        if !self.spec.privileged {
            mount_terminals(owners.root)?;
        }
        if let Some(shared_memory) = &self.host_shared_memory {
            attach_mount(shared_memory.as_fd(), c"/dev/shm")?;
        }

        let mut flags = NOSUID_NOEXEC | MsFlags::MS_NODEV;
        flags.set(MsFlags::MS_RDONLY, !self.spec.privileged);
        mount(Some("sysfs"), "/sys", Some("sysfs"), flags, NONE)?;
        self.cgroups.attach(self.spec.privileged)?;

        attach_mount(self.sandbox.as_fd(), SANDBOX_IN_IMAGE)?;
        Ok(chdir(SANDBOX_IN_IMAGE)?)
    }

    /// Changes to the command's working directory. Call it after all mounts. A later mount could
    /// cover the working directory, and [`check_working_directory`] would then check the covered
    /// directories instead of the volume's.
    pub fn enter_working_directory(&self, owners: Owners) -> Result<(), Errno> {
        fchdir(open_or_create(path(&self.spec.working_directory), true, owners)?)
    }

    /// Makes the image read-only if that was requested. Volumes stay writable.
    pub fn finish(self) -> Result<(), Errno> {
        if !self.spec.read_only {
            return Ok(());
        }
        let flags = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY | MsFlags::MS_NODEV;
        mount(NONE, "/", NONE, flags, NONE)
    }
}

/// Checks that this process has search permission on the working directory and each directory above
/// it, stopping at the first directory that belongs to the image. Call it as the container's user.
/// The check is needed because the process entered the working directory as root, possibly through
/// a volume's directory that the user may not access.
///
/// The check follows `..` instead of resolving the original path again, because the task controls
/// the symbolic links in that path. If a volume covers the image's root, the walk never reaches the
/// image and fails with `ENAMETOOLONG`.
pub(crate) fn check_working_directory() -> Result<(), Errno> {
    // Compare mounts, because an anonymous volume has the device of the image, and can lie inside
    // another volume.
    let image = mount_id(Path::new("/"))?;
    // Start with the empty path, because looking up `.` needs search permission on the working
    // directory. As in Docker, the user does not need that permission if the working directory is
    // part of the image.
    let mut directory = PathBuf::new();
    while mount_id(&directory)? != image {
        directory.push("..");
    }
    Ok(())
}

fn mount_id(path: &Path) -> Result<u64, Errno> {
    let status = statx(CWD, path, AtFlags::EMPTY_PATH, StatxFlags::MNT_ID);
    status.map(|status| status.stx_mnt_id).map_err(|errno| Errno::from_raw(errno.raw_os_error()))
}

/// Makes `root` the root directory and the working directory, and detaches the host's mounts.
fn replace_root(root: &OwnedFd) -> io::Result<()> {
    // Mount the new root beneath the old root, or fall back to pivot_root(2) if that fails.
    // pivot_root(2) is slow, because it visits every thread on the host. Either way the old root
    // ends up on top of the new root, where `umount2` detaches it.
    let copy = copy_mount(root.as_fd())?;
    if attach_beneath_root(copy.as_fd()).is_ok() {
        fchdir(copy)?;
        chroot(".")?;
    } else {
        fchdir(root)?;
        pivot_root(".", ".")?;
    }
    Ok(umount2(".", MntFlags::MNT_DETACH)?)
}
