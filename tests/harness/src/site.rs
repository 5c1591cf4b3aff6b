//! A static web site on a secure cluster of several machines, for experiments with their failures:
//! [`Site`].

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::{Init, JoinedCluster, Machine, Visitors, retry};

const ROUTE: &str = "site.example.org";

/// The machines of a [`Site`].
#[derive(Clone, Copy)]
pub struct SiteOptions {
    /// Number of machines with a master, an app scheduler and a router.
    pub masters: usize,
    /// Number of machines with only an agent. With 0, the masters' machines run the agents.
    pub agents: usize,
    /// Environment variables of the first master.
    pub environment: &'static [(&'static str, &'static str)],
}

impl Default for SiteOptions {
    fn default() -> Self {
        Self { masters: 3, agents: 3, environment: &[] }
    }
}

/// A cluster that `mezzo cluster` has set up with default settings. Machines are named by their
/// addresses.
pub struct Site {
    /// The laptop of a developer with the role `site`.
    pub laptop: Machine,
    pub masters: Vec<Ipv4Addr>,
    pub agents: Vec<Ipv4Addr>,
    machines: BTreeMap<Ipv4Addr, Machine>,
}

impl Site {
    /// A shell script that serves one page, which contains the instance's own `host:port`.
    pub const SERVER: &str = "printf %s $HOST:$PORT0 > index.html; exec busybox httpd -f -p $PORT0";

    /// Starts the machines, and runs `experiment`. An error describes the state of the cluster.
    pub fn with<T>(
        options: SiteOptions,
        experiment: impl FnOnce(&mut Site) -> Result<T>,
    ) -> Result<T> {
        let mut site = Self::start(options)?;
        let outcome = site.wait_for_members().and_then(|()| experiment(&mut site));
        outcome.with_context(|| site.laptop.diagnosis(site.machines.values()))
    }

    fn start(options: SiteOptions) -> Result<Self> {
        let shares_machines = options.agents == 0;
        let flags = Vec::from_iter(shares_machines.then_some("--agent"));
        let mut cluster = JoinedCluster::init_with(&flags, options.environment)?;

        let mut masters = Vec::new();
        for _ in 1..options.masters {
            let token = retry("a token", || cluster.token(&["master"]))?;
            masters.push(cluster.join_with(&token, &flags)?);
        }
        let agents =
            (0..options.agents).map(|_| cluster.add_agent()).collect::<Result<Vec<_>>>()?;
        let laptop = cluster.add_user("ann", &["--role", "site"])?;

        masters.insert(0, cluster.first);
        let addresses = |machines: &[Machine]| machines.iter().map(Machine::ip).collect();
        Ok(Self {
            laptop,
            masters: addresses(&masters),
            agents: addresses(if shares_machines { &masters } else { &agents }),
            machines: masters
                .into_iter()
                .chain(agents)
                .map(|machine| (machine.ip(), machine))
                .collect(),
        })
    }

    /// Returns the machine of a master or an agent.
    pub fn machine(&self, ip: Ipv4Addr) -> &Machine {
        &self.machines[&ip]
    }

    /// Like [`machine`](Self::machine), to stop or start it.
    pub fn machine_mut(&mut self, ip: Ipv4Addr) -> &mut Machine {
        self.machines.get_mut(&ip).expect("the address should belong to a master or an agent")
    }

    /// Runs a `mezzo` command as the developer, and returns its stdout. Spaces separate the
    /// arguments.
    pub fn run(&self, command: &str) -> Result<String> {
        self.laptop.run(&Vec::from_iter(command.split(' ')))
    }

    /// Creates the app `web` with one instance on each agent. The Bash `script` must end with
    /// [`SERVER`](Self::SERVER).
    pub fn deploy(&self, script: &str) -> Result<()> {
        self.create_app(self.agents.len(), script)?;
        let is_spread = self.agents.iter().all(|agent| self.machine(*agent).inits().len() == 1);
        ensure!(is_spread, "the instances are not spread over the agents");
        Ok(())
    }

    /// Like [`deploy`](Self::deploy), with one instance. It starts on `agent`, but no constraint
    /// keeps it there.
    pub fn deploy_single(&self, agent: Ipv4Addr, script: &str) -> Result<()> {
        let admin = self.machine(self.masters[0]);
        let others = Vec::from_iter(self.agents.iter().filter(|other| **other != agent));

        for other in &others {
            admin.run(&["deactivate", &other.to_string()])?;
        }
        self.create_app(1, script)?;
        for other in &others {
            admin.run(&["reactivate", &other.to_string()])?;
        }
        Ok(())
    }

    fn create_app(&self, instances: usize, script: &str) -> Result<()> {
        let command = format!(
            "app create web --instances {instances} --ports 1 --route {ROUTE} --min-healthy-time 0s --wait -- bash -c"
        );
        self.laptop.run(&Vec::from_iter(command.split(' ').chain([script]))).map(drop)
    }

    /// Starts requests to the app `web`, through the routers on these `masters`.
    pub fn visit(&self, masters: &[Ipv4Addr]) -> Result<Visitors> {
        let routers = masters.iter().map(|master| self.machine(*master).router_address());
        Visitors::start(&self.laptop, routers.collect(), ROUTE, "/")
    }

    /// Returns the instances of an app, as `mezzo app show` lists them.
    pub fn instances(&self, app: &str) -> Result<Vec<Value>> {
        let mut status: Value =
            serde_json::from_str(&self.run(&format!("app show {app} --output json"))?)?;
        Ok(serde_json::from_value(status["instances"].take())?)
    }

    /// Waits until the instances of the app `web` have exactly these `states`, in any order.
    /// Returns the instances.
    pub fn wait_for_states(&self, states: &[&str]) -> Result<Vec<Value>> {
        let mut expected = states.to_vec();
        expected.sort_unstable();
        retry(&format!("the states {states:?}"), || {
            let instances = self.instances("web")?;
            let mut found =
                Vec::from_iter(instances.iter().filter_map(|instance| instance["state"].as_str()));
            found.sort_unstable();
            ensure!(found == expected, "the instances are {instances:#?}");
            Ok(instances)
        })
    }

    /// Waits until all masters can vote, all agents are active, and the scheduler answers the
    /// developer.
    pub fn wait_for_members(&self) -> Result<()> {
        retry("all masters and agents", || {
            for (list, state, count) in [
                ("masters", "following", self.masters.len() - 1),
                ("agents", "active", self.agents.len()),
            ] {
                let rows = self.laptop.rows(&[list])?;
                ensure!(
                    rows.iter().filter(|row| row["state"] == state).count() == count,
                    "{rows:#?}"
                );
            }
            self.run("app ls").map(drop)
        })
    }

    /// Returns the init processes of all containers, also on machines that the masters cannot
    /// reach.
    pub fn inits(&self) -> Vec<Init> {
        self.machines.values().flat_map(Machine::inits).collect()
    }

    /// Drops the packets between the daemons of masters and agents. The routers still reach the
    /// instances.
    pub fn cut_off_agents(&self) -> Result<()> {
        for agent in &self.agents {
            self.machine(*agent).drop_incoming(&["tcp sport 5050", "tcp dport 5051"])?;
        }

        let agents = Vec::from_iter(self.agents.iter().map(Ipv4Addr::to_string)).join(", ");
        let from_agents = format!("ip saddr {{ {agents} }} tcp dport 5050");
        for master in &self.masters {
            self.machine(*master).drop_incoming(&[&from_agents])?;
        }
        Ok(())
    }

    /// Calls [`Machine::drop_incoming`] for all masters and agents. Without `matches`, all packets
    /// arrive again.
    pub fn drop_incoming(&self, matches: &[&str]) -> Result<()> {
        for machine in self.machines.values() {
            machine.drop_incoming(matches)?;
        }
        Ok(())
    }
}
