//! Host requirements: a cgroup v2 tree, a bpffs, and capabilities.

use std::fs::{self, File};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use nix::sys::statfs::{BPF_FS_MAGIC, CGROUP2_SUPER_MAGIC, fstatfs, statfs};

use crate::error::OpenError;

/// Identifies a task in the kernel: the id of its v2 cgroup. Never reused until reboot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TaskId(pub u64);

impl TaskId {
    /// Returns the id of a v2 cgroup directory, which must be a direct child of the agent's cgroup.
    ///
    /// # Errors
    /// Fails if the directory does not exist.
    pub fn of(directory: &Path) -> std::io::Result<Self> {
        // The inode number of a cgroup's directory is the cgroup's id.
        Ok(TaskId(fs::metadata(directory)?.ino()))
    }
}

/// The agent's cgroup.
#[derive(Debug)]
pub struct Root {
    pub directory: File,
    pub id: u64,
    /// Depth of the task cgroups (the children of this cgroup) in the v2 tree, whose root has
    /// depth 0.
    pub level: u32,
}

impl Root {
    /// Opens a v2 cgroup and determines its depth.
    ///
    /// # Errors
    /// Fails if the path is not below the root of a v2 tree, or its depth cannot be determined.
    pub fn open(path: &Path) -> Result<Self, OpenError> {
        match Self::open_any(path)? {
            Root { level: 1, .. } => Err(OpenError::WholeTree { path: path.to_owned() }),
            root => Ok(root),
        }
    }

    /// Like [`open`](Self::open), but also accepts the root of the tree.
    pub fn open_any(path: &Path) -> Result<Self, OpenError> {
        let root_error = |source| OpenError::Root { path: path.to_owned(), source };
        let path = path.canonicalize().map_err(root_error)?;
        let directory = File::open(&path).map_err(root_error)?;
        let filesystem = fstatfs(directory.as_fd()).map_err(|errno| root_error(errno.into()))?;
        if filesystem.filesystem_type() != CGROUP2_SUPER_MAGIC {
            return Err(OpenError::NotUnified { path });
        }

        let metadata = directory.metadata().map_err(root_error)?;
        let mut level = 1;
        let mut top = path.as_path();
        while let Some(parent) = top.parent()
            && fs::metadata(parent).map_err(root_error)?.dev() == metadata.dev()
        {
            top = parent;
            level += 1;
        }

        // Fail if only a subtree of the v2 tree is mounted, because `level` would then be wrong.
        // Only the true root of the tree lacks the file `cgroup.type`.
        if top.join("cgroup.type").exists() {
            return Err(OpenError::PartOfTree { mount: top.to_owned() });
        }
        Ok(Root { directory, id: metadata.ino(), level })
    }
}

/// Mounts a bpffs, and creates the mount point if necessary.
///
/// # Errors
/// Fails if either step fails.
pub fn mount_bpffs(directory: &Path) -> std::io::Result<()> {
    fs::create_dir_all(directory)?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("bpf"), directory, Some("bpf"), flags, Some("mode=0700"))?;
    Ok(())
}

/// Returns whether `path`, or its nearest existing ancestor, is in a bpffs.
pub fn is_bpffs(path: &Path) -> bool {
    let existing: Option<PathBuf> =
        path.ancestors().find(|ancestor| ancestor.exists()).map(Path::to_owned);
    let filesystem = existing.and_then(|existing| statfs(&existing).ok());
    filesystem.is_some_and(|filesystem| filesystem.filesystem_type() == BPF_FS_MAGIC)
}

/// Name and number of each capability that loading needs.
const NEEDED: [(&str, u32); 3] = [("CAP_NET_ADMIN", 12), ("CAP_PERFMON", 38), ("CAP_BPF", 39)];
/// Number of `CAP_SYS_ADMIN`. A process with this capability needs neither `CAP_PERFMON` nor
/// `CAP_BPF`, which Linux 5.8 split off from it.
const SYS_ADMIN: u32 = 21;

/// Checks that this thread has the needed capabilities.
///
/// # Errors
/// Fails if a capability is missing, or `/proc` cannot be read.
pub fn require_capabilities() -> Result<(), OpenError> {
    let status = fs::read_to_string("/proc/thread-self/status").map_err(OpenError::Capabilities)?;
    let missing = missing_in(&status);
    if missing.is_empty() { Ok(()) } else { Err(OpenError::NotPermitted { missing }) }
}

fn missing_in(status: &str) -> Vec<&'static str> {
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let effective = effective.and_then(|set| u64::from_str_radix(set.trim(), 16).ok()).unwrap_or(0);
    let has = |number: u32| effective >> number & 1 == 1;
    let lacks = |(_, number): &&(&str, u32)| !has(*number) && (*number == 12 || !has(SYS_ADMIN));
    NEEDED.iter().filter(lacks).map(|(name, _)| *name).collect()
}

#[cfg(test)]
mod tests {
    use super::missing_in;

    #[test]
    fn lists_missing_capabilities() {
        assert!(missing_in("CapEff:\t000001ffffffffff\n").is_empty());
        assert!(missing_in("CapEff:\t000000c000001000\n").is_empty());
        // This mask has only `CAP_SYS_ADMIN` and `CAP_NET_ADMIN`. That suffices, because
        // `CAP_SYS_ADMIN` implies `CAP_PERFMON` and `CAP_BPF`.
        assert!(missing_in("CapEff:\t0000000000201000\n").is_empty());
        assert_eq!(missing_in("CapEff:\t0000004000001000\n"), ["CAP_BPF"]);
        assert_eq!(missing_in("CapEff:\t0000000000000000\n").len(), 3);
    }
}
