//! Podman with runc, overlay storage in a temporary directory, and its own cgroup.

use std::process::Command;

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::timeouts::output;

/// A private instance of Podman. Dropping it removes its containers and images.
pub struct Podman {
    directory: TempDir,
    cgroup: String,
}

impl Podman {
    /// Creates an instance without images.
    pub fn new() -> Result<Podman> {
        let directory = TempDir::with_prefix("mezzo-podman-")
            .context("cannot create a directory for Podman")?;
        let cgroup = directory.path().file_name().unwrap_or_default().display().to_string();
        Ok(Podman { directory, cgroup })
    }

    /// Returns the command `podman` with the global flags of this instance.
    pub fn command(&self) -> Command {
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
        podman
    }

    /// Returns the command `podman run` for a temporary container on the host's network.
    pub fn run_command(&self) -> Command {
        self.run_command_on("host")
    }

    /// Returns the command `podman run` for a temporary container on `network`.
    pub fn run_command_on(&self, network: &str) -> Command {
        let mut podman = self.command();
        podman.args(["run", "--rm", "--pull=never", "--network", network]);
        // Pass low `--ulimit` values, because Podman's defaults may exceed the hard resource limits
        // of this process.
        podman.args(["--ulimit=nofile=1024", "--ulimit=nproc=1024"]);
        podman.arg(format!("--cgroup-parent=/{}", self.cgroup));
        podman
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        // Ignore errors: the containers, this mount and these cgroups may not exist.
        let _ = output(self.command().args(["rm", "--all", "--force", "--time=0"]));
        let _ = nix::mount::umount(&self.directory.path().join("storage/overlay"));
        let hierarchies = std::fs::read_dir("/sys/fs/cgroup").into_iter().flatten().flatten();
        for root in hierarchies.map(|entry| entry.path()).chain(["/sys/fs/cgroup".into()]) {
            let _ = std::fs::remove_dir(root.join(&self.cgroup).join("conmon"));
            let _ = std::fs::remove_dir(root.join(&self.cgroup));
        }
    }
}
