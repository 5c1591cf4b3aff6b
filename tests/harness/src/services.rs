//! A cluster for stateful services: [`ServiceCluster`].

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::{Cluster, Mirror, Network, Options, Wait, binary, first_line, output, scaled_timeout};

/// Plans take seconds or minutes, and their servers need the processors.
const PAUSE_MAX: Duration = Duration::from_millis(500);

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

    /// Runs `action` in the network namespace of the clients, which does not resolve the names of
    /// nodes.
    pub fn as_client<T: Send>(&self, action: impl FnOnce() -> T + Send) -> T {
        on_host(&self.network, 0, action)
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

    /// Runs `mezzo` with the words of `line`.
    pub fn try_mezzo(&self, line: &str) -> Result<Output> {
        self.as_client(|| self.master.mezzo(&Vec::from_iter(line.split_whitespace())))
    }

    /// Runs `mezzo` with the words of `line`, and returns its stdout if it succeeds.
    pub fn mezzo(&self, line: &str) -> Result<String> {
        let output = self.try_mezzo(line)?;
        ensure!(
            output.status.success(),
            "mezzo {line}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?)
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

    /// Returns the status of a service, as the API reports it.
    pub fn status(&self, name: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.mezzo(&format!("service status {name} --output json"))?)?)
    }

    /// Returns `{"endpoints": {NAME: VALUE}, "files": {NAME: TEXT}}`, with passwords.
    pub fn endpoints(&self, name: &str) -> Result<Value> {
        Ok(serde_json::from_str(
            &self.mezzo(&format!("service endpoints {name} --secrets --output json"))?,
        )?)
    }

    /// Waits up to ten minutes for a status that satisfies `condition`. Fails at once if a plan
    /// fails.
    pub fn wait_for(&self, name: &str, condition: impl Fn(&Value) -> bool) -> Result<Value> {
        let start = Instant::now();
        let mut reported = Value::Null;
        let wait = Wait { timeout: scaled_timeout(600), pause_max: PAUSE_MAX };
        let outcome = wait.until(&format!("the expected state of {name}"), || {
            let status = match self.status(name) {
                Ok(status) if !condition(&status) => status,
                outcome => return Ok(outcome),
            };

            if status["reasons"] != reported {
                reported = status["reasons"].clone();
                eprintln!("{name} after {} s: {reported}", start.elapsed().as_secs());
            }
            if status["state"] == "failed" {
                return Ok(Err(anyhow!("{name} has failed: {status}")));
            }
            bail!("the status is {status}")
        });
        outcome.and_then(|outcome| outcome).map_err(|error| anyhow!("{error:#}\n{}", self.logs()))
    }

    /// Waits until all plans have ended, and all nodes are ready or stopped on purpose.
    pub fn wait_until_ready(&self, name: &str) -> Result<Value> {
        self.wait_for(name, |status| status["state"] == "ready")
    }

    /// Returns the processes of a node, which is an element of the status' `nodes`.
    pub fn processes(&self, node: &Value) -> Result<Vec<Pid>> {
        let marker = format!("NODE_ID={}", node["id"].as_str().context("the node has no volume")?);
        Ok(Vec::from_iter(std::fs::read_dir("/proc")?.flatten().filter_map(|entry| {
            let environment = std::fs::read(entry.path().join("environ")).ok()?;
            environment.split(|byte| *byte == 0).find(|variable| *variable == marker.as_bytes())?;
            entry.file_name().to_str()?.parse().ok().map(Pid::from_raw)
        })))
    }

    /// Sends a signal to all processes of a node.
    pub fn signal(&self, node: &Value, signal: Signal) -> Result<()> {
        let pids = self.processes(node)?;
        ensure!(
            pids.into_iter().filter(|pid| kill(*pid, signal).is_ok()).count() > 0,
            "{node} has no process"
        );
        Ok(())
    }

    /// Cuts a node's agent off from all other hosts, or connects it again. On loopback, freezes or
    /// thaws the node.
    pub fn isolate(&self, node: &Value, is_isolated: bool) -> Result<()> {
        let Some(network) = &self.network else {
            return self.signal(node, if is_isolated { Signal::SIGSTOP } else { Signal::SIGCONT });
        };
        let host = agent_of(node)? + 1;
        let others = (0..=self.agents.len()).filter(|other| is_isolated && *other != host);
        network.cut(&Vec::from_iter(others.flat_map(|other| [(host, other), (other, host)])))
    }

    /// Destroys a node's agent with its tasks and its disk, and marks the agent as gone.
    pub fn destroy_agent(&mut self, node: &Value) -> Result<()> {
        let number = agent_of(node)?;
        on_host(&self.network, number + 1, || self.agents[number] = None);
        self.mezzo(&format!("mark-agent-gone agent{number}")).map(drop)
    }

    /// Returns the directories of the agents that still exist.
    pub fn agent_directories(&self) -> impl Iterator<Item = &Path> {
        self.agents.iter().flatten().map(Cluster::directory)
    }

    /// Returns the ends of the most recently written logs of daemons and tasks.
    pub fn logs(&self) -> String {
        let script = "find \"$@\" -name volumes -prune -o -type f -size +0 \\( -name 'std???' -o -name '[a-z]*.log' \\) \
                      -printf '%T@ %p\\n' | sort -n | tail -n 12 | cut -d' ' -f2- | xargs -rd'\\n' tail -n 15 | cut -c-300";
        let mut command = Command::new("sh");
        command
            .args(["-c", script, "sh"])
            .arg(self.master.directory())
            .args(self.agent_directories());
        output(&mut command)
            .map(|output| String::from_utf8_lossy(&output.stdout).into_owned())
            .unwrap_or_default()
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
