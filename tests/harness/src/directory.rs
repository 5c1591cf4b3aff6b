//! The temporary directory of a cluster or a machine: [`Directory`].

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use tempfile::TempDir;

/// `masters_in_memory.sh` sets this variable for the tests that `.config/nextest.toml` selects.
/// Benchmarks and tests of durability run without it, and so sync to a real disk.
const IN_MEMORY_VARIABLE: &str = "MEZZO_TEST_MASTERS_IN_MEMORY";

/// A directory that is removed on drop, together with the mounts below it.
pub(crate) struct Directory(TempDir);

impl Directory {
    /// Creates a directory whose unique name starts with `prefix`.
    pub fn new(prefix: &str) -> Result<Directory> {
        let temporary = TempDir::with_prefix(prefix);
        let directory = Directory(temporary.context("cannot create a temporary directory")?);
        // Tasks of other users must be able to reach their sandboxes.
        fs::set_permissions(directory.path(), Permissions::from_mode(0o755))?;

        // Elections and leases run in real time, so one slow sync can fail a test. Syncs are slow
        // while other tests fill the disk.
        let disk = directory.masters_disk();
        fs::create_dir(&disk)?;
        if std::env::var_os(IN_MEMORY_VARIABLE).is_some() {
            mount(Some("tmpfs"), &disk, Some("tmpfs"), MsFlags::empty(), Some("mode=755"))
                .with_context(|| format!("cannot mount a tmpfs at {}", disk.display()))?;
        }
        Ok(directory)
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Returns the last component of the path.
    pub fn name(&self) -> String {
        self.path().file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Returns the parent of the masters' work directories, which may be a tmpfs.
    pub fn masters_disk(&self) -> PathBuf {
        self.path().join("masters-disk")
    }

    /// Returns the mount points below the directory, the oldest first.
    pub fn mounts(&self) -> Vec<PathBuf> {
        let table = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let points = table.lines().filter_map(|line| line.split(' ').nth(1)).map(PathBuf::from);
        points.filter(|point| point.starts_with(self.path())).collect()
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // A killed agent leaves the network namespaces of its tasks mounted.
        for point in self.mounts().iter().rev() {
            // A mount disappears with its parent.
            let _ = umount2(point, MntFlags::MNT_DETACH);
        }
    }
}
