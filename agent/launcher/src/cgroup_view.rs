//! The `/sys/fs/cgroup` of a container with an image, from which runtimes such as Node.js and Java
//! read their limits.
//!
//! Some runtimes read the top directory of a hierarchy, and others append their path from
//! `/proc/self/cgroup`. Both methods find the container's cgroup, because that cgroup is the root
//! of each mount and of a cgroup namespace. The host's user namespace owns the cgroup namespace, so
//! the container cannot mount a writable copy.

use std::ffi::CStr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::{fs, io};

use mezzo_agent_sys::{attach_mount, attach_mount_at, copy_mount, create_tmpfs, seal_read_only};
use nix::fcntl::{OFlag, open, openat};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, mkdirat};
use nix::sys::statfs::{CGROUP2_SUPER_MAGIC, statfs};
use nix::unistd::symlinkat;

use crate::mounts::{copy_mounts_at, path};

const MOUNT_POINT: &CStr = c"/sys/fs/cgroup";

/// Detached mounts for the `/sys/fs/cgroup` of a container.
pub(crate) struct CgroupView {
    top: OwnedFd,
    /// With cgroup v1, the mounts below `top`, with directory names such as `memory` or
    /// `cpu,cpuacct`.
    hierarchies: Vec<(String, OwnedFd)>,
}

impl CgroupView {
    /// Copies the mounts of all cgroups of the host.
    pub fn of_host() -> io::Result<Self> {
        copy_mounts_at(path(MOUNT_POINT.to_bytes())).map(Self::of_mount)
    }

    /// Moves this process into a new cgroup namespace, and copies the mounts of its own cgroups.
    /// The host's file system must still be visible.
    pub fn in_new_namespace() -> io::Result<Self> {
        let table = fs::read_to_string("/proc/self/cgroup")?;
        unshare(CloneFlags::CLONE_NEWCGROUP)?;

        let mut cgroups = table.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let top = path(MOUNT_POINT.to_bytes());
        if statfs(top)?.filesystem_type() == CGROUP2_SUPER_MAGIC {
            let unified = cgroups.find(|(controllers, _)| controllers.is_empty());
            let directory = unified.and_then(|(_, cgroup)| find_directory(top, cgroup));
            let directory = directory.ok_or(io::ErrorKind::NotFound)?;
            return copy_mount(directory.as_fd()).map(Self::of_mount);
        }

        let mut hierarchies = Vec::new();
        for (controllers, cgroup) in cgroups {
            let name = if controllers.is_empty() {
                "unified"
            } else {
                controllers.trim_start_matches("name=")
            };
            if let Some(directory) = find_directory(&top.join(name), cgroup) {
                hierarchies.push((name.to_owned(), copy_mount(directory.as_fd())?));
            }
        }
        Ok(CgroupView { top: create_tmpfs(&[(c"mode", c"755")])?, hierarchies })
    }

    fn of_mount(top: OwnedFd) -> Self {
        CgroupView { top, hierarchies: Vec::new() }
    }

    /// Attaches the mounts in the container's `/sys`.
    pub fn attach(&self, is_writable: bool) -> io::Result<()> {
        attach_mount(self.top.as_fd(), MOUNT_POINT)?;
        for (name, mount) in &self.hierarchies {
            let name = name.as_str();
            mkdirat(&self.top, name, Mode::S_IRWXU)?;
            let target = openat(&self.top, name, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?;
            attach_mount_at(mount.as_fd(), target.as_fd())?;
            for controller in name.split(',').filter(|controller| *controller != name) {
                symlinkat(name, &self.top, controller)?;
            }
        }
        if is_writable { Ok(()) } else { seal_read_only(self.top.as_fd()) }
    }
}

/// Opens the directory of this process's cgroup in the v2 hierarchy.
pub(crate) fn open_unified_cgroup() -> io::Result<OwnedFd> {
    let mut mount_point = path(MOUNT_POINT.to_bytes()).to_owned();
    if statfs(&mount_point)?.filesystem_type() != CGROUP2_SUPER_MAGIC {
        mount_point.push("unified");
    }

    let table = fs::read_to_string("/proc/self/cgroup")?;
    let cgroup = table.lines().find_map(|line| line.strip_prefix("0::"));
    let directory = cgroup.and_then(|cgroup| find_directory(&mount_point, cgroup));
    Ok(directory.ok_or(io::ErrorKind::NotFound)?)
}

/// Opens the directory of `cgroup`. Returns `None` if its hierarchy is not at `mount_point`.
///
/// If the agent itself runs in a container, the mount may show only a subtree of the hierarchy. The
/// directory is therefore the longest suffix of `cgroup` that exists.
fn find_directory(mount_point: &Path, cgroup: &str) -> Option<OwnedFd> {
    let suffixes = cgroup.match_indices('/').map(|(slash, _)| &cgroup[slash + 1..]).chain([""]);
    let suffixes = suffixes.filter(|suffix| !suffix.starts_with(".."));
    suffixes.map(|suffix| mount_point.join(suffix)).find_map(|directory| {
        open(&directory, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty()).ok()
    })
}

#[cfg(test)]
mod tests {
    use nix::sys::stat::{fstat, stat};

    use super::*;

    #[test]
    fn finds_cgroup_in_mount_of_subtree() {
        let mount = tempfile::tempdir().expect("directory");
        let top = mount.path();
        let own = mount.path().join("mezzo/c");
        fs::create_dir_all(&own).expect("cgroup");
        for (cgroup, expected) in
            [("/mezzo/c", &*own), ("/outer/mezzo/c", &own), ("/outer", top), ("/..", top)]
        {
            let found = fstat(find_directory(top, cgroup).expect(cgroup)).unwrap();
            assert_eq!(found.st_ino, stat(expected).unwrap().st_ino, "{cgroup}");
        }
        assert!(find_directory(&top.join("unmounted"), "/").is_none());
    }
}
