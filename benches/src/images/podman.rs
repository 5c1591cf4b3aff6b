//! Timed commands of Podman.

use std::panic::resume_unwind;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use nix::sched::{CloneFlags, unshare};

use super::layers::run;

/// The mount point of cgroup v2 on a machine that also has v1.
const UNIFIED: &str = "/sys/fs/cgroup/unified";

pub(super) struct Podman(mezzo_tests_harness::Podman);

impl Podman {
    pub(super) fn new() -> Result<Podman> {
        mezzo_tests_harness::Podman::new().map(Podman)
    }

    pub(super) fn pull(&self, image: &str) -> Result<Duration> {
        timed(self.0.command().args(["pull", "--quiet", "--tls-verify=false", image]))
    }

    /// Runs `true` in a container and returns the time until Podman exits. The container uses the
    /// host's network and has the same memory limit as the Mezzo task that it is compared with.
    pub(super) fn run(&self, image: &str) -> Result<Duration> {
        timed(self.0.run_command().args(["--memory=32m", image, "true"]))
    }

    /// Like [`Self::run`], with the faster runtime crun.
    pub(super) fn run_with_crun(&self, image: &str) -> Result<Duration> {
        let mut podman = self.0.run_command();
        podman.args(["--runtime=crun", "--memory=32m", image, "true"]);

        let runner =
            thread::spawn(move || hide_unified_cgroups().and_then(|()| timed(&mut podman)));
        runner.join().unwrap_or_else(|panic| resume_unwind(panic))
    }

    pub(super) fn remove_images(&self) -> Result<()> {
        timed(self.0.command().args(["rmi", "--all", "--force"])).map(drop)
    }
}

/// Hides [`UNIFIED`] from this thread and its children, because crun rejects a mix of v1 and v2.
fn hide_unified_cgroups() -> Result<()> {
    if !Path::new(UNIFIED).exists() {
        return Ok(());
    }

    unshare(CloneFlags::CLONE_NEWNS).context("cannot create a mount namespace")?;
    run(Command::new("mount").args(["--make-rprivate", "/"]))?;
    run(Command::new("umount").arg(UNIFIED))?;
    // crun still writes files there.
    run(Command::new("mount").args(["-t", "tmpfs", "none", UNIFIED]))
}

fn timed(podman: &mut Command) -> Result<Duration> {
    let begin = Instant::now();
    run(podman)?;
    Ok(begin.elapsed())
}
