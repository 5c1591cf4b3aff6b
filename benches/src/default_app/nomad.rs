//! The app as a job of Nomad, with the driver `docker`.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use mezzo_tests_harness::{Docker, Machine};
use serde_json::{Value, json};

use super::service::Service;
use crate::rivals::daemon::Daemon;
use crate::rivals::nomad::start_agent;

pub const SETUP: &str = "Nomad 1.11 with Docker and a host port, without TLS, its state in memory";

const PORT: u16 = 8002;
/// Nomad would pull an image with the tag `latest` at every start.
const LOCAL_IMAGE: &str = "web:1";

pub struct Nomad<'a> {
    daemon: Daemon,
    docker: &'a Docker,
    program: PathBuf,
}

impl<'a> Nomad<'a> {
    /// Starts the Nomad that is installed in `prefix`.
    pub fn start(prefix: &Path, docker: &'a Docker, image: &str) -> Result<Self> {
        docker.run(&format!("pull {image}"))?;
        docker.run(&format!("tag {image} {LOCAL_IMAGE}"))?;

        let directory = Daemon::directory()?;
        let job_file = directory.path().join("job.json");
        std::fs::write(&job_file, job().to_string()).context("cannot write the job")?;
        let settings = include_str!("nomad.hcl").replace("DOCKER_HOST", &docker.url);
        std::fs::write(directory.path().join("docker.hcl"), settings)
            .context("cannot write docker.hcl")?;

        let flags = ["-dev", "-config=docker.hcl"];
        let daemon = docker.machine.host().run(|| start_agent(prefix, directory, &flags))?;
        let nomad = Nomad { daemon, docker, program: prefix.join("bin/nomad") };
        let submit = format!("job run -detach -json {}", job_file.display());
        nomad.daemon.until_ready(|| nomad.run(&submit))?;
        Ok(nomad)
    }

    fn run(&self, command: &str) -> Result<()> {
        let script = format!("exec '{}' {command}", self.program.display());
        self.docker.machine.host().shell(&script).map(drop)
    }
}

impl Service for Nomad<'_> {
    fn scale_up(&self) -> Result<()> {
        self.run("job scale -detach web 1")
    }

    fn scale_down(&self) -> Result<()> {
        self.run("job scale -detach web 0")?;
        self.docker.wait_for_no_container()
    }

    fn endpoint(&self) -> (&Machine, SocketAddr) {
        (&self.docker.machine, SocketAddr::from((Ipv4Addr::LOCALHOST, PORT)))
    }
}

fn job() -> Value {
    json!({"Job": {
        "ID": "web",
        "Type": "service",
        "TaskGroups": [{
            "Name": "web",
            "Count": 0,
            // Turns deployments off, because a running deployment blocks the next scaling.
            "Update": {"MaxParallel": 0},
            "Networks": [{"ReservedPorts": [{"Label": "http", "Value": PORT, "To": 8000}]}],
            "Tasks": [{
                "Name": "web",
                "Driver": "docker",
                "Config": {"image": LOCAL_IMAGE, "init": true, "ports": ["http"]},
            }],
        }],
    }})
}
