//! Builds the root file system of a container with an image.
//!
//! The container starts with nothing of the host, and gets only what this module and its volumes add. Containers without
//! an image work the other way round; see `confinement`.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use mezzo_agent_container::{Rootfs, SANDBOX_IN_IMAGE};
use mezzo_agent_sys::{Forbidden, attach_mount, forbid_at};
use nix::errno::Errno;
use nix::fcntl::AT_FDCWD;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::{Mode, SFlag, makedev, mknod, umask};
use nix::unistd::{chdir, fchdir, mkdir, pivot_root, symlinkat};

use crate::mounts::{Owners, copy_of, open_or_create, path};
use crate::overlay::Overlays;

/// Character devices of every container, with their numbers; see the kernel's `devices.txt`.
const DEVICES: [(&str, u64, u64); 6] = [
    ("/dev/null", 1, 3),
    ("/dev/zero", 1, 5),
    ("/dev/full", 1, 7),
    ("/dev/random", 1, 8),
    ("/dev/urandom", 1, 9),
    ("/dev/tty", 5, 0),
];

/// Symbolic links that the OCI runtime specification requires, with their targets.
const LINKS: [(&str, &str); 5] = [
    ("/dev/fd", "/proc/self/fd"),
    ("/dev/stdin", "/proc/self/fd/0"),
    ("/dev/stdout", "/proc/self/fd/1"),
    ("/dev/stderr", "/proc/self/fd/2"),
    ("/dev/ptmx", "pts/ptmx"),
];

/// The group `tty` of all common distributions.
const TTY_GROUP: u32 = 5;

const NO_PROGRAMS: MsFlags = MsFlags::MS_NOSUID.union(MsFlags::MS_NOEXEC);
const NONE: Option<&str> = None;

/// The mounted image, and detached copies of the host's mounts that the container keeps.
pub(crate) struct NewRoot<'a> {
    spec: &'a Rootfs,
    root: OwnedFd,
    sandbox: OwnedFd,
    /// The host's cgroup mounts, from which runtimes such as Java and Go read their limits.
    cgroups: OwnedFd,
    host_devices: Option<OwnedFd>,
    host_shared_memory: Option<OwnedFd>,
}

impl<'a> NewRoot<'a> {
    /// Mounts the image. The working directory must be the sandbox.
    pub fn open(
        spec: &'a Rootfs,
        overlays: &mut Overlays<'_>,
        shares_ipc: bool,
    ) -> io::Result<Self> {
        let copy_if =
            |is_wanted: bool, source| is_wanted.then(|| copy_of(Path::new(source))).transpose();
        let new = NewRoot {
            spec,
            root: overlays.mount(&spec.overlay)?,
            sandbox: copy_of(Path::new("."))?,
            cgroups: copy_of(Path::new("/sys/fs/cgroup"))?,
            host_devices: copy_if(spec.privileged, "/dev")?,
            host_shared_memory: copy_if(shares_ipc, "/dev/shm")?,
        };
        forbid_at(new.sandbox.as_fd(), Forbidden::Privileges)?;
        if !spec.privileged {
            forbid_at(new.cgroups.as_fd(), Forbidden::Writing)?;
        }
        Ok(new)
    }

    /// Replaces the host's root with the image, and mounts `/dev`, `/sys` and the sandbox, which becomes the working
    /// directory. `/proc` is left for last, so that links in the image cannot lead to this process' open files.
    pub fn enter(&self, owners: Owners) -> io::Result<()> {
        fchdir(&self.root)?;
        // Using "." twice stacks the old root on top of the new root, so no directory is needed for the old root; see
        // pivot_root(2).
        pivot_root(".", ".")?;
        umount2(".", MntFlags::MNT_DETACH)?;

        match &self.host_devices {
            Some(devices) => attach_mount(devices.as_fd(), c"/dev")?,
            None => create_devices(owners.root)?,
        }
        if let Some(shared_memory) = &self.host_shared_memory {
            attach_mount(shared_memory.as_fd(), c"/dev/shm")?;
        }
        let mut flags = NO_PROGRAMS | MsFlags::MS_NODEV;
        flags.set(MsFlags::MS_RDONLY, !self.spec.privileged);
        mount(Some("sysfs"), "/sys", Some("sysfs"), flags, NONE)?;
        attach_mount(self.cgroups.as_fd(), c"/sys/fs/cgroup")?;
        attach_mount(self.sandbox.as_fd(), &CString::new(SANDBOX_IN_IMAGE)?)?;
        Ok(chdir(SANDBOX_IN_IMAGE)?)
    }

    /// Enters the working directory. Call it after the volumes are mounted, because it may be on a volume.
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

/// Creates a `/dev` with the standard devices and private pseudo-terminals. `root` is the host id of root in the container.
fn create_devices(root: u32) -> Result<(), Errno> {
    let options = format!("mode=755,size=64m,uid={root},gid={root}");
    mount(Some("tmpfs"), "/dev", Some("tmpfs"), MsFlags::MS_NOSUID, Some(options.as_str()))?;
    let previous_mask = umask(Mode::empty());
    for (name, major, minor) in DEVICES {
        mknod(name, SFlag::S_IFCHR, Mode::from_bits_truncate(0o666), makedev(major, minor))?;
    }
    for directory in ["/dev/pts", "/dev/shm"] {
        mkdir(directory, Mode::from_bits_truncate(0o755))?;
    }
    umask(previous_mask);
    for (name, target) in LINKS {
        symlinkat(target, AT_FDCWD, name)?;
    }
    let options = format!("newinstance,ptmxmode=666,mode=620,gid={}", root + TTY_GROUP);
    mount(Some("devpts"), "/dev/pts", Some("devpts"), NO_PROGRAMS, Some(options.as_str()))
}
