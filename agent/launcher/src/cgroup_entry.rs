//! Puts a new process into the cgroups of its container.
//!
//! A write to `cgroup.procs` waits for an RCU grace period, which takes over 10 ms on Linux 6.1. So
//! a process is created in its v2 cgroup, and writes only to the files of cgroup v1.
//! `docs/develop/decisions.md` has the alternatives.
//!
//! The launcher itself never forks into a container's cgroup, because a throttled or frozen child
//! would hold its lock and sockets. So a command check needs one more fork, and a container without
//! a zygote, such as a privileged container, still writes to `cgroup.procs`. All containers do so
//! if the launcher's test of `CLONE_INTO_CGROUP` fails: under a seccomp filter that denies
//! `clone3`, or on some kernels after `cgroup.kill` was used on the launcher's cgroup.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use mezzo_agent_sys::{KeptFds, Parent, fork_into_cgroup, is_rootless};
use nix::fcntl::AtFlags;
use nix::sched::CloneFlags;
use nix::sys::stat::{fstat, fstatat};
use nix::sys::statfs::{CGROUP2_SUPER_MAGIC, fstatfs};
use nix::unistd::write;

use crate::cgroup_view::open_unified_cgroup;
use crate::child::exits_successfully;
use crate::failure::{Failure, Step};

/// The way in which this launcher's children enter a v2 cgroup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CgroupEntry {
    /// `CLONE_INTO_CGROUP`.
    Clone,
    /// A write to `cgroup.procs`.
    Write,
}

impl CgroupEntry {
    /// Tests whether a child survives its creation in a new cgroup. Some kernels, such as Linux
    /// 6.18, kill that child if `cgroup.kill` was ever used on the launcher's own cgroup. The
    /// result stays valid, because another such kill would end the launcher.
    pub fn detect() -> Self {
        if !is_rootless() && survives_clone().unwrap_or(false) { Self::Clone } else { Self::Write }
    }

    /// Selects the cgroup in which to create a process, from the `cgroup_procs` of its request.
    pub fn initial_cgroup(self, cgroup_procs: &[OwnedFd]) -> Option<InitialCgroup> {
        if self == Self::Write {
            return None;
        }

        let index = cgroup_procs.iter().rposition(is_unified)?;
        let directory = open_directory_of(cgroup_procs.get(index)?)?;
        Some(InitialCgroup { directory, index })
    }
}

/// The v2 cgroup in which a process starts.
#[derive(Debug)]
pub(crate) struct InitialCgroup {
    directory: File,
    /// Index into the request's `cgroup_procs`.
    index: usize,
}

/// The cgroups that a new process has yet to join. The default is all cgroups of its request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RemainingCgroups {
    joined_index: Option<usize>,
}

impl RemainingCgroups {
    /// Moves the calling process, which must have only one thread.
    pub fn join(self, cgroup_procs: &[OwnedFd]) -> Result<(), Failure> {
        for (index, procs) in cgroup_procs.iter().enumerate() {
            if self.joined_index == Some(index) {
                continue;
            }
            // Writing "0" moves the writer, in any pid namespace.
            write(procs, b"0").map_err(|errno| Failure {
                index: u8::try_from(index).unwrap_or(u8::MAX),
                ..Failure::new(Step::Cgroup, errno)
            })?;
        }
        Ok(())
    }
}

/// Calls [`fork_into_cgroup`], and tells `child` which cgroups it must still join.
pub(crate) fn fork_into(
    cgroup: Option<&InitialCgroup>,
    parent: Parent,
    namespaces: CloneFlags,
    keep: KeptFds,
    child: impl FnOnce(RemainingCgroups) -> i32,
) -> io::Result<i32> {
    let directory = cgroup.map(|cgroup| cgroup.directory.as_fd());
    fork_into_cgroup(parent, namespaces, directory, keep, |is_inside| {
        let joined_index = if is_inside { cgroup.map(|cgroup| cgroup.index) } else { None };
        child(RemainingCgroups { joined_index })
    })
}

fn is_unified(file: &OwnedFd) -> bool {
    fstatfs(file).is_ok_and(|status| status.filesystem_type() == CGROUP2_SUPER_MAGIC)
}

/// Opens the cgroup of a `cgroup.procs` file.
fn open_directory_of(procs: &OwnedFd) -> Option<File> {
    let path = fs::read_link(format!("/proc/self/fd/{}", procs.as_raw_fd())).ok()?;
    let directory = File::open(path.parent()?).ok()?;

    // The path is from the agent's mount namespace, and may lead to another cgroup here.
    let wanted = fstat(procs).ok()?;
    let found = fstatat(&directory, "cgroup.procs", AtFlags::empty()).ok()?;
    (found.st_dev == wanted.st_dev && found.st_ino == wanted.st_ino).then_some(directory)
}

/// Creates a child in a temporary cgroup below that of the launcher.
fn survives_clone() -> io::Result<bool> {
    let own = open_unified_cgroup()?;
    let path = format!("/proc/self/fd/{}/mezzo-probe-{}", own.as_raw_fd(), std::process::id());
    fs::create_dir(&path)?;

    let outcome = File::open(&path).and_then(|directory| {
        let cgroup = Some(directory.as_fd());
        let child = |is_inside: bool| i32::from(!is_inside);
        let keep = KeptFds::only(&[]);
        let pid = fork_into_cgroup(Parent::Caller, CloneFlags::empty(), cgroup, keep, child)?;
        exits_successfully(pid)
    });

    fs::remove_dir(&path)?;
    outcome
}
