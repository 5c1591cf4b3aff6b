//! A cluster of the previous release, and the checks that it still works.

use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{HttpsSite, Init, JoinedCluster, Machine, Registry, Visitors, retry};

use super::release::Release;
use super::workloads;
use crate::shop::machines::Machines;

pub(super) struct Fixture {
    pub(super) machines: Machines,
    site: HttpsSite,
    /// The containers that must keep running.
    containers: Vec<Init>,
}

impl Fixture {
    /// Starts the workloads, and runs `test`.
    pub(super) fn with_workloads(test: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let registry = Registry::start()?;
        let image = registry.push_busybox("busybox", "", &[])?;
        let site = HttpsSite::generate(workloads::HOST)?;

        let cluster = JoinedCluster::init_with_program(&Release::Previous.program()?, &[], &[])?;
        let machines = Machines::join(cluster)?;
        for agent in &machines.agents {
            registry.serve_to(agent)?;
        }

        let mut fixture = Self { machines, site: site.clone(), containers: Vec::new() };
        let outcome = fixture
            .deploy(|machines| workloads::create(machines, &image, &site))
            .and_then(|()| test(&mut fixture));
        outcome.with_context(|| fixture.machines.diagnosis())
    }

    /// Runs `change`, which may start and stop tasks. Afterwards the tasks must stay the same.
    pub(super) fn deploy(&mut self, change: impl FnOnce(&Machines) -> Result<()>) -> Result<()> {
        change(&self.machines)?;
        retry("the workloads", || workloads::check(&self.machines))?;

        self.containers = self.running_containers();
        ensure!(self.containers.len() >= workloads::TASK_COUNT, "{:#?}", self.containers);
        Ok(())
    }

    /// Waits until the cluster has recovered. Fails if a task has restarted, or if no new task can
    /// run.
    pub(super) fn check(&self) -> Result<()> {
        self.wait_for_machines()?;
        retry("the workloads", || workloads::check(&self.machines))?;
        retry("a new task", || workloads::launch_task(&self.machines))?;

        let running = self.running_containers();
        for container in &self.containers {
            ensure!(running.contains(container), "{container:?} has ended; now {running:#?} run");
        }
        Ok(())
    }

    /// Waits until the leader has heard from all masters and agents.
    pub(super) fn wait_for_machines(&self) -> Result<()> {
        self.machines.wait_for_rows("masters", "following", 2)?;
        self.machines.wait_for_rows("agents", "active", self.machines.agents.len())
    }

    pub(super) fn masters(&self) -> Vec<Ipv4Addr> {
        self.machines.masters().map(Machine::ip).collect()
    }

    pub(super) fn masters_except(&self, excluded: Ipv4Addr) -> Vec<Ipv4Addr> {
        self.masters().into_iter().filter(|ip| *ip != excluded).collect()
    }

    /// Starts to request the app `web` through the routers of these masters.
    pub(super) fn visit(&self, masters: &[Ipv4Addr]) -> Result<Visitors> {
        let chosen = self.machines.masters().filter(|master| masters.contains(&master.ip()));
        let routers = chosen.map(Machine::https_address).collect();
        let site = self.site.clone();
        Visitors::start_with(&self.machines.laptop, routers, move |router| {
            site.request(router, "GET", "/")
        })
    }

    fn running_containers(&self) -> Vec<Init> {
        self.machines.agents.iter().flat_map(Machine::inits).collect()
    }
}
