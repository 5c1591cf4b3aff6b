//! A temporary cgroup and bpffs for the benchmark.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use mezzo_agent_accounting::{TaskId, mount_bpffs};
use nix::mount::{MntFlags, umount2};

pub struct Fixture {
    /// The agent's cgroup.
    pub root: PathBuf,
    /// The cgroup of the measured task.
    pub task: PathBuf,
    directory: tempfile::TempDir,
}

impl Fixture {
    /// # Errors
    /// There is no cgroup v2 hierarchy, or the benchmark does not run as root.
    pub fn make() -> Result<Fixture> {
        let mounts = fs::read_to_string("/proc/self/mountinfo")
            .context("cannot read /proc/self/mountinfo")?;
        let tree = mounts.lines().find(|line| line.contains(" - cgroup2 "));
        let tree = tree
            .and_then(|line| line.split(' ').nth(4))
            .context("no cgroup v2 hierarchy is mounted")?;

        let root = Path::new(tree).join(format!("mezzo-bench-ebpf-{}", std::process::id()));
        let task = root.join("task");
        fs::create_dir_all(&task).with_context(|| format!("cannot create {task:?}"))?;

        let fixture = Fixture {
            root,
            task,
            directory: tempfile::tempdir().context("cannot create a temporary directory")?,
        };
        mount_bpffs(fixture.directory.path()).context("cannot mount a bpffs")?;
        Ok(fixture)
    }

    pub fn pins(&self) -> PathBuf {
        self.directory.path().join("agent")
    }

    /// Returns the directory of the pinned eBPF maps and links.
    pub fn pin_directory(&self) -> Result<PathBuf> {
        let mut entries = fs::read_dir(self.pins()).context("no eBPF objects are pinned")?;
        Ok(entries.next().context("no eBPF objects are pinned")??.path())
    }

    pub fn task_id(&self) -> Result<TaskId> {
        TaskId::of(&self.task).context("cannot identify the task's cgroup")
    }

    /// Creates the cgroups of `count` more tasks.
    pub fn create_cgroups(&self, count: usize) -> Result<Vec<PathBuf>> {
        let make = |number| {
            let path = self.root.join(format!("crowd{number}"));
            fs::create_dir(&path).with_context(|| format!("cannot create {path:?}"))?;
            Ok(path)
        };
        (0..count).map(make).collect()
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        for entry in fs::read_dir(&self.root).into_iter().flatten().flatten() {
            if entry.path().is_dir() {
                let _ = fs::remove_dir(entry.path());
            }
        }
        let _ = fs::remove_dir(&self.root);
        let _ = umount2(self.directory.path(), MntFlags::MNT_DETACH);
    }
}
