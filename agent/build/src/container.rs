//! Starts the command of a `RUN` in its root file system.
//!
//! The task is the boundary of the build, and already has its cgroups and its namespaces for users
//! and processes. All further isolation belongs to a thread, which passes it on to the command.
//!
//! A `RUN` cannot read the role's registry logins, but shares the role's cache mounts. Secrets are
//! held only in memory, so they reach the image or the cache only if a command copies them. The
//! agent's work directory must allow overlay mounts with extended attributes, as ext4, XFS and
//! Btrfs do.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::{env, io, panic, thread};

use netlink_packet_core::{NLM_F_REQUEST, NetlinkMessage};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::{LinkFlags, LinkMessage};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_ROUTE;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, umask};
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::{pivot_root, sethostname};
use rustix::thread::{
    CapabilitySet, Gid, Uid, capabilities, remove_capability_from_bounding_set, set_capabilities,
    set_thread_gid, set_thread_groups, set_thread_uid,
};

use crate::buildah::mount_tmpfs;
use crate::files::{Account, Root};

/// The name of the machine in each `RUN`, as in BuildKit.
pub const HOSTNAME: &str = "buildkitsandbox";
/// The index of the loopback interface in each network namespace.
const LOOPBACK: u32 = 1;
/// Docker's capabilities. The other processes of the task have more, so a command can neither look
/// into them nor use their mounts.
const CAPABILITIES: CapabilitySet = CapabilitySet::AUDIT_WRITE
    .union(CapabilitySet::CHOWN)
    .union(CapabilitySet::DAC_OVERRIDE)
    .union(CapabilitySet::FOWNER)
    .union(CapabilitySet::FSETID)
    .union(CapabilitySet::KILL)
    .union(CapabilitySet::MKNOD)
    .union(CapabilitySet::NET_BIND_SERVICE)
    .union(CapabilitySet::NET_RAW)
    .union(CapabilitySet::SETFCAP)
    .union(CapabilitySet::SETGID)
    .union(CapabilitySet::SETPCAP)
    .union(CapabilitySet::SETUID)
    .union(CapabilitySet::SYS_CHROOT);

pub struct Container<'a> {
    pub root: &'a Root,
    /// Each mount comes after the mounts that contain it.
    pub mounts: &'a [Mount],
    pub account: &'a Account,
    pub directory: &'a str,
    pub has_network: bool,
}

pub struct Mount {
    pub target: String,
    pub content: Content,
    pub is_read_only: bool,
}

pub enum Content {
    /// A file or a directory of the task.
    Path(PathBuf),
    /// An empty tmpfs with these options.
    Memory(String),
}

impl Container<'_> {
    /// Leaves the mount points in the root file system. The mounts end with the last process.
    pub fn start(&self, mut command: Command) -> io::Result<Child> {
        let start = move || {
            self.unshare()?;
            self.enter_root()?;
            self.drop_privileges()?;

            command.spawn().map_err(|error| {
                let program = command.get_program().display();
                io::Error::new(error.kind(), format!("could not run {program}: {error}"))
            })
        };
        thread::scope(|scope| scope.spawn(start).join())
            .unwrap_or_else(|reason| panic::resume_unwind(reason))
    }

    fn unshare(&self) -> io::Result<()> {
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWUTS)?;
        sethostname(HOSTNAME)?;
        umask(Mode::S_IWGRP | Mode::S_IWOTH);

        if !self.has_network {
            unshare(CloneFlags::CLONE_NEWNET)?;
            enable_loopback()?;
        }
        Ok(())
    }

    fn enter_root(&self) -> io::Result<()> {
        for mount in self.mounts {
            mount.attach(self.root).map_err(|error| {
                io::Error::new(error.kind(), format!("could not mount {}: {error}", mount.target))
            })?;
        }

        // Unlike a chroot, this leaves no way back to the cache and the sandbox.
        env::set_current_dir(self.root.path())?;
        pivot_root(".", ".")?;
        umount2(".", MntFlags::MNT_DETACH)?;

        fs::create_dir_all(self.directory)?;
        env::set_current_dir(self.directory)
    }

    fn drop_privileges(&self) -> io::Result<()> {
        let mut sets = capabilities(None)?;
        for capability in sets.permitted.difference(CAPABILITIES) {
            remove_capability_from_bounding_set(capability)?;
        }
        sets.inheritable = CapabilitySet::empty();
        set_capabilities(None, sets)?;

        let Account { uid, gid, groups, .. } = self.account;
        let groups = Vec::from_iter(groups.iter().copied().map(Gid::from_raw_unchecked));
        let changed = set_thread_groups(&groups)
            .and_then(|()| set_thread_gid(Gid::from_raw_unchecked(*gid)))
            .and_then(|()| set_thread_uid(Uid::from_raw_unchecked(*uid)));
        changed.map_err(|_| {
            io::Error::other(format!("the user {uid}:{gid} is not supported; use ids up to 65535"))
        })
    }
}

impl Mount {
    fn attach(&self, root: &Root) -> io::Result<()> {
        let target = root.resolve(&self.target)?;
        match &self.content {
            Content::Path(source) => bind(source, &target)?,
            // A tmpfs takes the mode of the directory that it covers, unless `options` has a mode.
            Content::Memory(options) => {
                let mode = target.metadata().map_or(0o1777, |covered| covered.mode() & 0o7777);
                mount_tmpfs(&target, &format!("mode={mode:o},{options}"))?;
            }
        }

        if self.is_read_only {
            // A user namespace may not lift the restrictions of the source.
            let kept = FsFlags::ST_NOSUID | FsFlags::ST_NODEV | FsFlags::ST_NOEXEC;
            let kept = MsFlags::from_bits_truncate((statvfs(&target)?.flags() & kept).bits());
            let flags = kept | MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY;
            mount(None::<&str>, &target, None::<&str>, flags, None::<&str>)?;
        }
        Ok(())
    }
}

fn bind(source: &Path, target: &Path) -> io::Result<()> {
    if source.is_dir() {
        fs::create_dir_all(target)?;
    } else if !target.exists() {
        fs::create_dir_all(target.parent().unwrap_or(target))?;
        File::create_new(target)?;
    }

    let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
    Ok(mount(Some(source), target, None::<&str>, flags, None::<&str>)?)
}

/// The kernel handles the message before `send` returns.
fn enable_loopback() -> io::Result<()> {
    let mut link = LinkMessage::default();
    link.header.index = LOOPBACK;
    link.header.flags = LinkFlags::Up;
    link.header.change_mask = LinkFlags::Up;

    let mut message = NetlinkMessage::from(RouteNetlinkMessage::SetLink(link));
    message.header.flags = NLM_F_REQUEST;
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);

    Socket::new(NETLINK_ROUTE)?.send(&bytes, 0).map(drop)
}
