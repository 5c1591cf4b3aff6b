//! A cluster with default settings, on which a developer runs services: [`JoinedServiceCluster`].

use std::fs;
use std::path::Path;
use std::process::Output;

use anyhow::{Context, Result};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::testbed::{ServiceTestbed, recent_logs};
use crate::{BackupTools, JoinedCluster, Machine, Mirror, S3Server, retry};

/// Names no ports, so that an agent offers its default range.
const RESOURCES: &str = "cpus:8;mem:16384;disk:65536";
/// The directory in which the agents find images.
const IMAGES: &str = "images";
/// Lets the queries to the host's DNS servers fail at once. The test's network would drop them, and
/// Kafka looks an address up for each connection.
const REFUSE_DNS: &str = r#"for ip in $(awk '$1 == "nameserver" { print $2 }' /etc/resolv.conf); do
    ip route replace unreachable "$ip"
done"#;

/// A master and agents that `mezzo cluster` has set up, and a developer with the role `shop`.
pub struct JoinedServiceCluster {
    /// The developer's machine, which also runs the clients.
    pub laptop: Machine,
    pub agents: Vec<Machine>,
    pub cluster: JoinedCluster,
    pub mirror: Mirror,
    /// Stands in for the internet: has the mirror, the images and the storage.
    outside: Machine,
}

impl JoinedServiceCluster {
    /// Starts the machines. The mirror serves the downloads of the built-in `packages`.
    pub fn start(agent_count: usize, packages: &[&str]) -> Result<Self> {
        let files = Mirror::download(packages)?;
        let mut cluster = JoinedCluster::init(&[])?;
        let laptop = cluster.add_user("ann", &["--role", "shop"])?;

        let outside = cluster.machine()?;
        let mirror = outside.host().run(|| Mirror::serve(&files, outside.ip()))?;
        let images = outside.directory().join(IMAGES);
        fs::create_dir(&images)?;

        cluster.set_variable("MEZZO_DOCKER_REGISTRY", &images.to_string_lossy());
        cluster.set_variable("MEZZO_RESOURCES", RESOURCES);
        BackupTools::install()?.supply(&mut cluster);

        let mut started = Self { laptop, agents: Vec::new(), cluster, mirror, outside };
        for _ in 0..agent_count {
            started.add_agent()?;
        }
        retry("the app scheduler", || started.mezzo("app ls"))?;
        started.wait_for_scheduler()?;
        Ok(started)
    }

    /// Returns the master's machine, whose commands act as an administrator.
    pub fn operator(&self) -> &Machine {
        &self.cluster.first
    }

    /// Returns the machine of a node.
    pub fn agent_of(&mut self, node: &Value) -> Result<&mut Machine> {
        let index = self.agent_index(node)?;
        Ok(&mut self.agents[index])
    }

    /// Joins a further agent.
    pub fn add_agent(&mut self) -> Result<()> {
        let agent = self.cluster.add_agent()?;
        agent.host().shell(REFUSE_DNS)?;
        self.agents.push(agent);
        Ok(())
    }

    /// Gives the agents the image in `archive`. The file `NAME.tar` has the image `NAME`.
    pub fn add_image(&self, archive: &Path) -> Result<()> {
        let file = archive.file_name().context("the archive has no file name")?;
        fs::copy(archive, self.outside.directory().join(IMAGES).join(file))?;
        Ok(())
    }

    /// Starts an S3 server that all machines reach. No role uses the server yet; see
    /// [`S3Server::storage_command`].
    pub fn start_storage(&self) -> Result<S3Server> {
        S3Server::start_on(&BackupTools::install()?, &self.outside)
    }

    fn agent_index(&self, node: &Value) -> Result<usize> {
        let index = self.agents.iter().position(|agent| node["agent"] == agent.ip().to_string());
        index.with_context(|| format!("{node} has no agent"))
    }

    fn wait_for_scheduler(&self) -> Result<()> {
        retry("the service scheduler", || self.mezzo("service ls")).map(drop)
    }
}

impl ServiceTestbed for JoinedServiceCluster {
    fn as_client<T: Send>(&self, action: impl FnOnce() -> T + Send) -> T {
        self.laptop.host().run(action)
    }

    fn directory(&self) -> &Path {
        self.outside.directory()
    }

    fn try_mezzo(&self, line: &str) -> Result<Output> {
        self.laptop.mezzo(&Vec::from_iter(line.split_whitespace()))
    }

    fn mezzo_as_operator(&self, line: &str) -> Result<String> {
        self.operator().run(&Vec::from_iter(line.split_whitespace()))
    }

    fn crash_scheduler(&mut self) -> Result<()> {
        self.operator().restart_daemon("service-scheduler", Signal::SIGKILL)?;
        self.wait_for_scheduler()
    }

    fn isolate(&self, node: &Value, is_isolated: bool) -> Result<()> {
        let agent = &self.agents[self.agent_index(node)?];
        if is_isolated { agent.disconnect() } else { agent.reconnect() }
    }

    fn destroy_agent(&mut self, node: &Value) -> Result<()> {
        let index = self.agent_index(node)?;
        let mut agent = self.agents.remove(index);
        agent.power_off()?;
        self.mezzo_as_operator(&format!("mark-agent-gone {} --delete-data", agent.ip())).map(drop)
    }

    fn logs(&self) -> String {
        let daemons = self.operator().diagnosis([self.operator()]);
        daemons + &recent_logs(self.agents.iter().map(Machine::directory))
    }
}
