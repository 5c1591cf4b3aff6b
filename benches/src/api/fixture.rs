//! Runs a master process and a process with simulated agents.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use mezzo_tests_harness::{Cluster, Options, binary};

use crate::counters;
use crate::simulators::{self, LARGE_PAGES, SimulatorOptions, Simulators};

pub struct Fixture {
    cluster: Cluster,
    simulators: Option<Simulators>,
    /// The build of the simulator that `start_agents` runs; `None` for the current build.
    pub simulator: Option<PathBuf>,
    /// Resident memory of the master right after its start, before any agent or framework has
    /// connected.
    pub empty_kib: f64,
    /// Extra flags for the agents, such as their certificates.
    agent_flags: Vec<String>,
}

impl Fixture {
    /// Starts a master without agents.
    pub fn start() -> Result<Fixture> {
        Fixture::start_with(Vec::new(), Vec::new())
    }

    /// Starts a master with the extra flags `master_flags`. `agent_flags` is saved for
    /// `start_agents`.
    pub fn start_with(master_flags: Vec<String>, agent_flags: Vec<String>) -> Result<Fixture> {
        Fixture::start_program(&binary("mezzo")?, master_flags, agent_flags)
    }

    /// Like `start_with`, but `program` is the master's build of `mezzo`.
    pub fn start_program(
        program: &Path,
        master_flags: Vec<String>,
        agent_flags: Vec<String>,
    ) -> Result<Fixture> {
        let (name, value) = LARGE_PAGES;
        let environment = vec![(name.to_owned(), value.to_owned())];
        let mut cluster =
            Cluster::prepare(Options { environment, master_flags, ..Options::default() })?;
        cluster.upgrade_to(program.to_owned());
        cluster.start_master()?;
        let master = cluster.master_pid().context("the master is not running")?;
        let empty_kib = counters::resident_kib(master)?;
        Ok(Fixture { cluster, simulators: None, simulator: None, empty_kib, agent_flags })
    }

    /// Starts the simulated agents and waits until all are registered.
    pub fn start_agents(&mut self, agents: u32, resources: &str) -> Result<()> {
        let master = self.cluster.address();
        let directory = self.cluster.directory();
        let options = SimulatorOptions { agents, resources, niceness: 0, flags: &self.agent_flags };
        self.simulators = Some(match &self.simulator {
            Some(program) => Simulators::start_program(program, master, &options, directory)?,
            None => Simulators::start(master, &options, directory)?,
        });
        Ok(())
    }

    /// Time from the start of the simulator until all agents were registered.
    pub fn registration_time(&self) -> Duration {
        self.simulators.as_ref().map_or(Duration::ZERO, |simulators| simulators.registration_time)
    }

    pub fn address(&self) -> &str {
        self.cluster.address()
    }

    pub fn master_pid(&self) -> Result<i32> {
        self.cluster.master_pid().context("the master is not running")
    }

    pub fn master_metric(&self, name: &str) -> Result<f64> {
        self.cluster.master_metric(name)
    }

    pub fn simulators_pid(&self) -> Result<i32> {
        self.simulators.as_ref().context("the simulated agents have not been started")?.pid()
    }

    pub fn logs(&self) -> String {
        self.cluster.logs() + &simulators::log(self.cluster.directory())
    }
}
