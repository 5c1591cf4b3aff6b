//! The app as a job of Nomad, with the driver `docker`.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use anyhow::Result;
use mezzo_tests_harness::{Docker, Machine};

use super::service::Service;
use crate::rivals::nomad::NomadWithDocker;

pub const SETUP: &str = "Nomad 1.11 with Docker and a host port, without TLS, its state in memory";

/// Nomad would pull an image with the tag `latest` at every start.
const LOCAL_IMAGE: &str = "web:1";

pub struct Nomad<'a>(NomadWithDocker<'a>);

impl<'a> Nomad<'a> {
    /// Starts the Nomad that is installed in `prefix`.
    pub fn start(prefix: &Path, docker: &'a Docker, image: &str) -> Result<Self> {
        docker.run(&format!("pull {image}"))?;
        docker.run(&format!("tag {image} {LOCAL_IMAGE}"))?;

        let nomad = NomadWithDocker::start(prefix, docker)?;
        nomad.submit(LOCAL_IMAGE, 0)?;
        Ok(Nomad(nomad))
    }
}

impl Service for Nomad<'_> {
    fn scale_up(&self) -> Result<()> {
        self.0.run("job scale -detach web 1")
    }

    fn scale_down(&self) -> Result<()> {
        self.0.run("job scale -detach web 0")?;
        self.0.docker.wait_for_no_container()
    }

    fn endpoint(&self) -> (&Machine, SocketAddr) {
        (&self.0.docker.machine, SocketAddr::from((Ipv4Addr::LOCALHOST, NomadWithDocker::PORT)))
    }
}
