//! The app as a service of Docker Swarm on one node.

use std::net::SocketAddr;

use anyhow::Result;
use mezzo_tests_harness::{Docker, Machine};

use super::service::Service;

pub const SETUP: &str = "Docker Swarm, with an overlay network and a host port";

const PORT: u16 = 8001;

pub struct Swarm<'a> {
    docker: &'a Docker,
}

impl<'a> Swarm<'a> {
    pub fn start(docker: &'a Docker, image: &str) -> Result<Self> {
        docker.run(&format!("swarm init --advertise-addr {}", docker.machine.ip()))?;
        docker.run("network create --driver overlay shop")?;
        // Virtual addresses and the routing mesh need IPVS, which some kernels lack.
        docker.run(&format!(
            "service create --detach --name web --replicas 0 --init --network shop \
             --endpoint-mode dnsrr --publish mode=host,published={PORT},target=8000 {image}"
        ))?;
        Ok(Swarm { docker })
    }
}

impl Service for Swarm<'_> {
    fn scale_up(&self) -> Result<()> {
        self.docker.run("service scale --detach web=1").map(drop)
    }

    fn scale_down(&self) -> Result<()> {
        self.docker.run("service scale --detach web=0")?;
        self.docker.wait_for_no_container()
    }

    fn endpoint(&self) -> (&Machine, SocketAddr) {
        let machine = &self.docker.machine;
        (machine, SocketAddr::from((machine.ip(), PORT)))
    }
}
