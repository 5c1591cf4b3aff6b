//! Clusters for stateful services. Tests of one system mostly use [`ServiceCluster`], which has
//! only the daemons that a service needs. [`JoinedServiceCluster`] has all defaults of a real
//! cluster.

mod joined;
mod testbed;

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use anyhow::{Context, Result};
use nix::sys::signal::Signal;
use serde_json::Value;

pub use self::joined::JoinedServiceCluster;
pub use self::testbed::ServiceTestbed;
use self::testbed::recent_logs;
use crate::{Cluster, Mirror, Network, Options, binary, first_line};

/// Settings of a [`ServiceCluster`].
#[derive(Clone, Debug, Default)]
pub struct ServiceOptions {
    /// Number of agents. Agent N is in one of three racks, and has the host name `agentN` unless
    /// `agent_flags` names a host.
    pub agents: usize,
    /// Gives each agent its own network namespace and address. Otherwise all agents share loopback.
    pub separate_hosts: bool,
    /// Built-in packages whose Maven artifacts the mirror serves.
    pub packages: Vec<&'static str>,
    pub agent_flags: Vec<String>,
    pub scheduler_flags: Vec<String>,
    /// Starts the master without a key, so that it cannot store secrets or encrypt records.
    pub without_secrets_key: bool,
}

/// A master, agents, the service scheduler and a mirror. Dropping the cluster kills all their
/// processes.
pub struct ServiceCluster {
    options: ServiceOptions,
    schedulers: Vec<Child>,
    scheduler_address: String,
    agents: Vec<Option<Cluster>>,
    pub master: Cluster,
    pub mirror: Mirror,
    /// Host 0 has the master, the scheduler, the mirror and the clients.
    network: Option<Network>,
}

impl ServiceCluster {
    /// Starts all daemons, and waits until the agents have registered.
    pub fn start(options: ServiceOptions) -> Result<Self> {
        let network =
            if options.separate_hosts { Some(Network::new(options.agents + 1)?) } else { None };
        let ip = |host| network.as_ref().map_or([127, 0, 0, 1].into(), |_| Network::address(host));
        let listen = |host| vec![format!("--ip={}", ip(host)), "--insecure".to_owned()];
        let files = Mirror::download(&options.packages)?;
        let mirror = on_host(&network, 0, || Mirror::serve(&files, ip(0)))?;

        let master_options =
            Options { master_flags: listen(0), root_submissions: false, ..Options::default() };
        let mut master = Cluster::prepare(master_options)?;
        if !options.without_secrets_key {
            let key = master.directory().join("secrets-key");
            std::fs::write(&key, "key".repeat(32))?;
            master.options().master_flags.push(format!("--secrets-key={}", key.display()));
        }
        on_host(&network, 0, || master.start_master())?;

        let mut agents = Vec::new();
        for number in 0..options.agents {
            let mut names = vec![format!("--attributes=rack:rack{}", number % 3)];
            if !options.agent_flags.iter().any(|flag| flag.starts_with("--hostname=")) {
                names.push(format!("--hostname=agent{number}"));
            }
            let agent_flags = [listen(number + 1), names, options.agent_flags.clone()].concat();
            let resources = "cpus:8;mem:16384;disk:65536;ports:[1024-32000]".to_owned();
            let mut agent =
                Cluster::prepare(Options { resources, agent_flags, ..Options::default() })?;
            agent.set_master(master.address());
            on_host(&network, number + 1, || agent.start_agent_alone())?;
            agents.push(Some(agent));
        }

        let mut cluster = Self {
            options,
            schedulers: Vec::new(),
            scheduler_address: String::new(),
            agents,
            master,
            mirror,
            network,
        };
        cluster.scheduler_address = cluster.start_scheduler()?;

        let expected = Some(cluster.agents.len() as f64);
        on_host(&cluster.network, 0, || {
            cluster.master.wait("the agents", |master| {
                (master.master_metric("master/slaves_active").ok() == expected).then_some(())
            })
        })?;
        Ok(cluster)
    }

    /// Starts a copy of the scheduler, and returns its `host:port`.
    pub fn start_scheduler(&mut self) -> Result<String> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.master.directory().join("scheduler.log"))?;
        let mut command = Command::new(binary("mezzo")?);
        command.args(["service-scheduler", "--port=0", "--master", self.master.address()]);
        command.args(&self.options.scheduler_flags).stdout(Stdio::piped()).stderr(log);
        let child = self.as_client(|| command.spawn())?;
        let line = first_line(self.schedulers.push_mut(child))?;
        let address = line.trim().strip_prefix("ready ").map(str::to_owned);
        address.with_context(|| format!("the scheduler did not start: {}", self.logs()))
    }

    /// Returns `host:port` of the first copy of the scheduler.
    pub fn scheduler_address(&self) -> &str {
        &self.scheduler_address
    }

    /// Kills all copies of the scheduler with SIGKILL.
    pub fn kill_scheduler(&mut self) {
        for mut child in self.schedulers.drain(..) {
            // The process may have exited already.
            let _ = child.kill().and_then(|()| child.wait());
        }
    }

    /// Deploys a service with the profile `dev`, the host's programs, and the nodes of a type on
    /// different agents. `package` is a directory, absolute or in `frameworks/services/packages`.
    /// Returns the status.
    pub fn create(&self, package: &str, name: &str, flags: &str) -> Result<Value> {
        let placement = if self.agents.len() > 1 { "--set placement=@agent:UNIQUE" } else { "" };
        let runtime = if flags.contains("runtime=") { "" } else { "--set runtime=host" };
        self.mezzo(&format!(
            "service create {} --name {name} --profile dev --insecure {runtime} --set mirror={} {placement} {flags}",
            Mirror::packages().join(package).display(),
            self.mirror.url()
        ))?;
        self.wait_until_ready(name)
    }

    /// Returns the directories of the agents that still exist.
    pub fn agent_directories(&self) -> impl Iterator<Item = &Path> {
        self.agents.iter().flatten().map(Cluster::directory)
    }
}

impl ServiceTestbed for ServiceCluster {
    fn as_client<T: Send>(&self, action: impl FnOnce() -> T + Send) -> T {
        on_host(&self.network, 0, action)
    }

    fn directory(&self) -> &Path {
        self.master.directory()
    }

    fn try_mezzo(&self, line: &str) -> Result<Output> {
        self.as_client(|| self.master.mezzo(&Vec::from_iter(line.split_whitespace())))
    }

    fn mezzo_as_operator(&self, line: &str) -> Result<String> {
        self.mezzo(line)
    }

    fn crash_scheduler(&mut self) -> Result<()> {
        self.kill_scheduler();
        self.start_scheduler().map(drop)
    }

    /// On loopback, freezes or thaws the node instead.
    fn isolate(&self, node: &Value, is_isolated: bool) -> Result<()> {
        let Some(network) = &self.network else {
            return self.signal(node, if is_isolated { Signal::SIGSTOP } else { Signal::SIGCONT });
        };
        let host = agent_of(node)? + 1;
        let others = (0..=self.agents.len()).filter(|other| is_isolated && *other != host);
        network.cut(&Vec::from_iter(others.flat_map(|other| [(host, other), (other, host)])))
    }

    fn destroy_agent(&mut self, node: &Value) -> Result<()> {
        let number = agent_of(node)?;
        on_host(&self.network, number + 1, || self.agents[number] = None);
        self.mezzo(&format!("mark-agent-gone agent{number} --delete-data")).map(drop)
    }

    fn logs(&self) -> String {
        recent_logs(self.agent_directories().chain([self.master.directory()]))
    }
}

impl Drop for ServiceCluster {
    fn drop(&mut self) {
        self.kill_scheduler();
    }
}

fn on_host<T: Send>(
    network: &Option<Network>,
    host: usize,
    action: impl FnOnce() -> T + Send,
) -> T {
    match network {
        Some(network) => network.host(host).run(action),
        None => action(),
    }
}

fn agent_of(node: &Value) -> Result<usize> {
    let number = node["agent"].as_str().and_then(|name| name.strip_prefix("agent"));
    Ok(number.with_context(|| format!("{node} has no agent"))?.parse()?)
}
