//! Creates the `/dev` of containers with an image.

use std::ffi::CString;
use std::io;
use std::os::fd::OwnedFd;

use mezzo_agent_container::{HOST_ID_OF_ROOT, ProcessSpec};
use mezzo_agent_sys::create_tmpfs;
use nix::sys::stat::{Mode, SFlag, makedev, mkdirat, mknodat, umask};
use nix::unistd::symlinkat;

/// Character devices of every container, with their numbers; see the kernel's `devices.txt`.
const DEVICES: [(&str, u64, u64); 6] = [
    ("null", 1, 3),
    ("zero", 1, 5),
    ("full", 1, 7),
    ("random", 1, 8),
    ("urandom", 1, 9),
    ("tty", 5, 0),
];

/// Symbolic links that the OCI runtime specification requires, with their targets.
const LINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
    ("ptmx", "pts/ptmx"),
];

/// Holds a `/dev` mount that was created in advance for the next container, which then starts
/// 0.2 ms sooner.
#[derive(Debug, Default)]
pub(crate) struct Devices {
    spare: Option<OwnedFd>,
}

/// Returns whether a container gets a new `/dev`. All other containers use the host's.
pub(crate) fn needs_devices(spec: &ProcessSpec) -> bool {
    spec.rootfs.as_ref().is_some_and(|rootfs| !rootfs.privileged)
}

impl Devices {
    /// Returns a detached mount for the container's `/dev`, if it needs one.
    pub fn take(&mut self, spec: &ProcessSpec) -> io::Result<Option<OwnedFd>> {
        if !needs_devices(spec) {
            return Ok(None);
        }

        let mount = if !spec.user_namespace {
            create_dev_mount(0)?
        } else if let Some(spare) = self.spare.take() {
            spare
        } else {
            create_dev_mount(HOST_ID_OF_ROOT)?
        };
        Ok(Some(mount))
    }

    /// Creates the `/dev` mount for the next container in advance. Ignores a failure, because
    /// [`take`](Self::take) then tries again and reports the error.
    pub fn refill(&mut self) {
        self.spare = create_dev_mount(HOST_ID_OF_ROOT).ok();
    }
}

/// Creates a tmpfs with the standard devices. `root_id` is the host id of root in the container.
fn create_dev_mount(root_id: u32) -> io::Result<OwnedFd> {
    let root = CString::new(root_id.to_string())?;
    let mount = create_tmpfs(&[
        (c"source", c"tmpfs"),
        (c"mode", c"755"),
        (c"size", c"64m"),
        (c"uid", &root),
        (c"gid", &root),
    ])?;

    let previous_mask = umask(Mode::empty());
    let filled = populate_dev(&mount);
    umask(previous_mask);
    filled.map(|()| mount)
}

fn populate_dev(mount: &OwnedFd) -> io::Result<()> {
    for (name, major, minor) in DEVICES {
        mknodat(
            mount,
            name,
            SFlag::S_IFCHR,
            Mode::from_bits_truncate(0o666),
            makedev(major, minor),
        )?;
    }
    for directory in ["pts", "shm"] {
        mkdirat(mount, directory, Mode::from_bits_truncate(0o755))?;
    }
    for (name, target) in LINKS {
        symlinkat(target, mount, name)?;
    }
    Ok(())
}
