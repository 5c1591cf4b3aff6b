//! A master, its agents, a registry, and the laptop of a developer with the role `shop`.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, Registry, retry};
use serde_json::Value;

use super::client::Client;

/// Index of the agent that usually runs the clients.
pub(super) const NEAR: usize = 0;
/// Index of the agent that usually runs the servers.
pub(super) const FAR: usize = 1;

/// Serves `$PAGE` at `/` and the host name at `/name` on port 80, and an echo on [`ECHO_PORT`].
pub(super) const SERVER: [&str; 3] = [
    "sh",
    "-c",
    "echo $PAGE >index.html; hostname >name; nc -ll -p 7 -e cat & exec httpd -f -p 80",
];
pub(super) const ECHO_PORT: u16 = 7;

/// Shortens deployments, and ends those that are stuck.
const DEPLOYMENT_FLAGS: &str = "--min-healthy-time 0s --progress-deadline 4m";
/// Prints the state of a machine's network.
const NETWORK_STATE: &str =
    "ip -brief address; ip route; ip -details -statistics link show type vxlan; ip neighbour
    nft list ruleset | sed '/^table .*_owned/,/^}/d'";

pub(super) struct Testbed {
    pub(super) laptop: Arc<Machine>,
    pub(super) agents: Vec<Machine>,
    pub(super) cluster: JoinedCluster,
    pub(super) registry: Registry,
    /// The full name of an image with busybox.
    pub(super) busybox: String,
    client_count: usize,
}

impl Testbed {
    /// Runs `test` on a cluster with default settings. An error describes the state of the cluster.
    pub(super) fn with_two_agents(test: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        Self::without_agents(&[], |bed| {
            bed.add_agent("")?;
            bed.add_agent("")?;
            test(bed)
        })
    }

    /// Like [`with_two_agents`](Self::with_two_agents). `flags` are added to `mezzo cluster init`.
    pub(super) fn without_agents(
        flags: &[&str],
        test: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let registry = Registry::start()?;
        let busybox = registry.push_busybox("busybox", "", &[])?;
        let mut cluster = JoinedCluster::init(flags)?;
        let laptop = Arc::new(cluster.add_user("ann", &["--role", "shop"])?);
        let mut bed =
            Self { laptop, agents: Vec::new(), cluster, registry, busybox, client_count: 0 };
        test(&mut bed).with_context(|| bed.diagnosis())
    }

    /// Runs the shell script `setup` on a new machine, and joins the machine as an agent.
    pub(super) fn add_agent(&mut self, setup: &str) -> Result<()> {
        let mut agent = self.cluster.machine()?;
        agent.host().shell(setup)?;
        self.registry.serve_to(&agent)?;
        agent.start(&["cluster", "join", &self.cluster.token(&["agent"])?])?;
        self.agents.push(agent);
        self.wait_until_ready()
    }

    /// Waits until all agents are active, and the scheduler answers the developer.
    pub(super) fn wait_until_ready(&self) -> Result<()> {
        retry("the agents and the scheduler", || {
            let rows = self.laptop.rows(&["agents"])?;
            let active = rows.iter().filter(|row| row["state"] == "active");
            ensure!(active.count() == self.agents.len(), "{rows:#?}");
            self.run("app ls").map(drop)
        })
    }

    /// Returns the master's machine, and then the agents' machines.
    pub(super) fn machines_mut(&mut self) -> impl Iterator<Item = &mut Machine> {
        [&mut self.cluster.first].into_iter().chain(&mut self.agents)
    }

    /// Runs a `mezzo` command as the developer, and returns its stdout. Spaces separate the
    /// arguments.
    pub(super) fn run(&self, line: &str) -> Result<String> {
        self.run_with_command(line, &[])
    }

    /// Like [`run`](Self::run), with the `command` of a task.
    pub(super) fn run_with_command(&self, line: &str, command: &[&str]) -> Result<String> {
        self.laptop.run(&arguments(line, command))
    }

    /// Like [`run`](Self::run), as an administrator.
    pub(super) fn operate(&self, line: &str) -> Result<String> {
        self.cluster.first.run(&arguments(line, &[]))
    }

    /// Sets the policy that the clusters of Mezzo 0.3 have.
    pub(super) fn admit_all_roles(&self) -> Result<()> {
        self.operate("cluster network set --default-policy all-roles").map(drop)
    }

    /// Returns the flags that deploy an app on one agent.
    pub(super) fn on(&self, agent: usize) -> String {
        format!("--constraint hostname:IS:{} {DEPLOYMENT_FLAGS}", self.agents[agent].ip())
    }

    /// Creates an app of the developer, and waits until it is ready.
    pub(super) fn create(
        &self,
        name: &str,
        agent: usize,
        flags: &str,
        command: &[&str],
    ) -> Result<()> {
        let line = format!("app create {name} {flags} {} --wait", self.on(agent));
        self.run_with_command(&line, command).map(drop)
    }

    /// Creates an app that runs [`SERVER`] with the page `first`.
    pub(super) fn serve(&self, name: &str, agent: usize, flags: &str) -> Result<()> {
        self.create(
            name,
            agent,
            &format!("--image {} -e PAGE=first {flags}", self.busybox),
            &SERVER,
        )
    }

    /// Starts a client in the group of `role`. Without an image in `flags`, it has the programs of
    /// the host.
    pub(super) fn client(&mut self, role: &str, agent: usize, flags: &str) -> Result<Client> {
        self.client_count += 1;
        let name = format!("client{}", self.client_count);
        let is_on_host = flags.contains("--network host");
        let (publish, port) =
            if is_on_host { ("--ports 1", "$PORT0") } else { ("-p 2300", "2300") };
        let placement = self.on(agent);
        let line =
            format!("app create /{role}/{name} --role {role} {flags} {publish} {placement} --wait");
        let script = format!("exec busybox nc -ll -p {port} -e busybox sh");
        self.cluster.first.run(&arguments(&line, &["sh", "-c", &script]))?;

        let status = self.operate(&format!("app show /{role}/{name} --output json"))?;
        let status: Value = serde_json::from_str(&status)?;
        let port = status["instances"][0]["ports"][0].as_u64();
        let port = port.with_context(|| format!("found no host port in {status:#}"))?;
        let shell = SocketAddrV4::new(self.agents[agent].ip(), port.try_into()?);
        Ok(Client { name, shell, laptop: Arc::clone(&self.laptop) })
    }

    /// Returns the row of `mezzo ps` for a running task of the developer's `app`.
    pub(super) fn task(&self, app: &str) -> Result<Value> {
        let name = format!("{app}.shop");
        let mut rows = self.laptop.rows(&["ps"])?.into_iter();
        let task = rows.find(|row| row["name"] == name && row["state"] == "TASK_RUNNING");
        task.with_context(|| format!("{app} has no running task"))
    }

    /// Returns the description of an agent's tunnel by `ip link`.
    pub(super) fn tunnel(&self, agent: usize) -> Result<Value> {
        let links = self.agents[agent].host().shell("ip -json -details link show type vxlan")?;
        let links: Vec<Value> = serde_json::from_str(&links)?;
        links.into_iter().find(|link| link["ifname"].is_string()).context("the agent has no tunnel")
    }

    fn diagnosis(&self) -> String {
        let master = &self.cluster.first;
        let printed = |output: Result<String>| output.unwrap_or_else(|error| format!("{error:#}"));
        let mut text = String::new();
        for agent in &self.agents {
            let state = printed(agent.host().shell(NETWORK_STATE));
            text += &format!("network of {}:\n{state}\n", agent.ip());
        }
        text += &master.diagnosis([master].into_iter().chain(&self.agents));
        text + &printed(self.operate("cluster network"))
    }
}

/// Returns the address of a `task` of `mezzo ps`, which must be on the cluster network.
pub(super) fn address_of(task: &Value) -> Result<Ipv4Addr> {
    let address = &task["addresses"][0];
    ensure!(address["network"] == "cluster", "the task is not on the cluster network: {task:#}");
    Ok(address["ip_address"].as_str().unwrap_or_default().parse()?)
}

fn arguments<'a>(line: &'a str, command: &[&'a str]) -> Vec<&'a str> {
    let mut arguments = Vec::from_iter(line.split_whitespace());
    if !command.is_empty() {
        arguments.push("--");
        arguments.extend(command);
    }
    arguments
}
