//! Timed commands of Podman.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::layers::run;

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

    pub(super) fn remove_images(&self) -> Result<()> {
        timed(self.0.command().args(["rmi", "--all", "--force"])).map(drop)
    }
}

fn timed(podman: &mut Command) -> Result<Duration> {
    let begin = Instant::now();
    run(podman)?;
    Ok(begin.elapsed())
}
