//! Network namespaces, and the bind mounts (*pins*) that give them a path.
//!
//! A namespace is pinned only if a CNI plugin or a restarted agent must enter it. Every mount slows
//! down the creation of mount namespaces, and an unpinned namespace disappears with its last
//! process even if the agent is down.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use mezzo_agent_sys::{in_network_namespace, in_new_network_namespace};
use netlink_packet_route::link::LinkFlags;
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statfs::{NSFS_MAGIC, statfs};
use parking_lot::Mutex;

use crate::links::Links;
use crate::sysctl;

/// Makes launches take turns while they create and configure links. That work needs the kernel's
/// RTNL lock anyway, and a write to `disable_ipv6` spins while other threads use that lock.
pub(crate) static LINK_SETUP: Mutex<()> = Mutex::new(());

/// An open network namespace.
pub struct Namespace(File);

impl Namespace {
    /// Creates a namespace with a loopback interface, in which every user may bind low ports and
    /// send pings. A container with its own user namespace has no capabilities here that would
    /// allow either.
    pub(crate) fn create() -> io::Result<Self> {
        let _turn = LINK_SETUP.lock();
        in_new_network_namespace(|| {
            sysctl::set("ipv4/ip_unprivileged_port_start", "0")?;
            sysctl::set("ipv4/ping_group_range", &format!("0 {}", i32::MAX))?;
            Links::open()?.set_flags("lo", LinkFlags::Up)?;
            Self::open(Path::new("/proc/thread-self/ns/net"))
        })
    }

    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    /// Runs `work` inside the namespace. Sockets that it opens stay there. It must start no thread.
    ///
    /// # Errors
    /// `work` fails, or the namespace cannot be entered.
    pub fn enter<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        in_network_namespace(self.as_fd(), work)
    }

    /// Keeps the namespace alive at `path` until [`unpin`].
    pub(crate) fn pin(&self, path: &Path) -> io::Result<()> {
        if let Some(directory) = path.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        }
        File::create_new(path)?;
        let source = format!("/proc/self/fd/{}", self.0.as_raw_fd());
        Ok(mount(Some(source.as_str()), path, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
    }
}

impl AsFd for Namespace {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl From<Namespace> for OwnedFd {
    fn from(namespace: Namespace) -> Self {
        namespace.0.into()
    }
}

/// Returns whether a namespace is mounted at `path`. After a reboot, at most the empty file
/// remains.
pub(crate) fn is_pinned(path: &Path) -> bool {
    statfs(path).is_ok_and(|status| status.filesystem_type() == NSFS_MAGIC)
}

/// Removes a pin if it exists. Deleting the file also removes the copies of the mount in other
/// mount namespaces.
pub(crate) fn unpin(path: &Path) -> io::Result<()> {
    match umount2(path, MntFlags::MNT_DETACH) {
        Ok(()) | Err(Errno::EINVAL) => fs::remove_file(path),
        Err(Errno::ENOENT) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}
