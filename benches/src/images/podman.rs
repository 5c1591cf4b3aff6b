//! Podman with runc, overlay storage in a temporary directory, and its own cgroup.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tempfile::TempDir;

use super::layers::run;

pub(super) struct Podman {
    directory: TempDir,
    cgroup: String,
}

impl Podman {
    pub(super) fn new() -> Result<Podman> {
        let directory = tempfile::tempdir().context("cannot create a directory for Podman")?;
        Ok(Podman { directory, cgroup: format!("mezzo-bench-podman-{}", std::process::id()) })
    }

    pub(super) fn pull(&self, image: &str) -> Result<Duration> {
        self.timed(&["pull", "--quiet", "--tls-verify=false", image])
    }

    /// Runs `true` in a container and returns the time until Podman exits. The container uses the host's network and
    /// has the same memory limit as the Mezzo task that it is compared with.
    pub(super) fn run(&self, image: &str) -> Result<Duration> {
        let parent = format!("--cgroup-parent=/{}", self.cgroup);
        // Pass low `--ulimit` values, because Podman's defaults may exceed the hard resource limits of this process.
        let settings = [
            "--network=host",
            "--memory=32m",
            "--ulimit=nofile=1024",
            "--ulimit=nproc=1024",
            &parent,
        ];
        self.timed(&[&["run", "--rm", "--pull=never"], &settings[..], &[image, "true"]].concat())
    }

    pub(super) fn remove_images(&self) -> Result<()> {
        self.timed(&["rmi", "--all", "--force"]).map(drop)
    }

    fn timed(&self, arguments: &[&str]) -> Result<Duration> {
        let mut podman = Command::new("podman");
        for (flag, name) in [("--root", "storage"), ("--runroot", "run"), ("--tmpdir", "tmp")] {
            podman.arg(flag).arg(self.directory.path().join(name));
        }
        podman.args([
            "--storage-driver=overlay",
            "--runtime=runc",
            "--cgroup-manager=cgroupfs",
            "--events-backend=none",
        ]);
        let begin = Instant::now();
        run(podman.args(arguments))?;
        Ok(begin.elapsed())
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        // Ignore errors: this mount and these cgroups may not exist.
        let _ = nix::mount::umount(&self.directory.path().join("storage/overlay"));
        let hierarchies = std::fs::read_dir("/sys/fs/cgroup").into_iter().flatten().flatten();
        for root in hierarchies.map(|entry| entry.path()).chain(["/sys/fs/cgroup".into()]) {
            let _ = std::fs::remove_dir(root.join(&self.cgroup).join("conmon"));
            let _ = std::fs::remove_dir(root.join(&self.cgroup));
        }
    }
}
