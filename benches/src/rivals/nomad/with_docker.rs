//! Nomad with the driver `docker`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use mezzo_tests_harness::Docker;
use serde_json::{Value, json};

use super::start_agent;
use crate::rivals::daemon::Daemon;

/// Runs the job `web` on the machine of a Docker daemon.
pub struct NomadWithDocker<'a> {
    daemon: Daemon,
    pub docker: &'a Docker,
    program: PathBuf,
}

impl<'a> NomadWithDocker<'a> {
    /// The port of the machine that leads to the job's port 8000.
    pub const PORT: u16 = 8002;

    /// Starts the Nomad that is installed in `prefix`, and waits until it has a leader.
    pub fn start(prefix: &Path, docker: &'a Docker) -> Result<Self> {
        let directory = Daemon::directory()?;
        let settings = include_str!("docker.hcl").replace("DOCKER_HOST", &docker.url);
        fs::write(directory.path().join("docker.hcl"), settings)
            .context("cannot write docker.hcl")?;

        let flags = ["-dev", "-config=docker.hcl"];
        let daemon = docker.machine.host().run(|| start_agent(prefix, directory, &flags))?;
        let nomad = NomadWithDocker { daemon, docker, program: prefix.join("bin/nomad") };
        nomad.daemon.until_ready(|| nomad.run("job status"))?;
        Ok(nomad)
    }

    /// Creates or updates the job, without waiting for its instances.
    pub fn submit(&self, image: &str, count: usize) -> Result<()> {
        let file = self.docker.machine.directory().join("job.json");
        fs::write(&file, job(image, count).to_string()).context("cannot write the job")?;
        self.run(&format!("job run -detach -json {}", file.display()))
    }

    /// Runs a `nomad` command that must succeed.
    pub fn run(&self, command: &str) -> Result<()> {
        let script = format!("exec '{}' {command}", self.program.display());
        self.docker.machine.host().shell(&script).map(drop)
    }
}

fn job(image: &str, count: usize) -> Value {
    let port = json!({"Label": "http", "Value": NomadWithDocker::PORT, "To": 8000});
    json!({"Job": {
        "ID": "web",
        "Type": "service",
        "TaskGroups": [{
            "Name": "web",
            "Count": count,
            // Turns deployments off, because a running deployment blocks the next scaling.
            "Update": {"MaxParallel": 0},
            "Networks": [{"ReservedPorts": [port]}],
            "Tasks": [{
                "Name": "web",
                "Driver": "docker",
                "Config": {"image": image, "init": true, "ports": ["http"]},
            }],
        }],
    }})
}
