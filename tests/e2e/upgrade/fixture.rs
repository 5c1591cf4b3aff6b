//! A cluster of the previous release, whose machines change their release one after the other.

use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Init, JoinedCluster, Machine, Registry, Visitors, retry};

use super::release::Release;
use super::{run, workloads};
use crate::shop::machines::Machines;

/// The port of the previous release's router.
const ROUTER_PORT: u16 = 8088;

pub(super) struct Fixture {
    pub(super) machines: Machines,
    /// The full name of an image with busybox.
    pub(super) image: String,
    /// The containers that must keep running.
    containers: Vec<Init>,
}

impl Fixture {
    /// Starts the workloads, runs `test`, and checks that the workloads can still be changed.
    pub(super) fn with_workloads(test: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let registry = Registry::start()?;
        let image = registry.push_busybox("busybox", "", &[])?;
        let cluster = JoinedCluster::init_with_program(&Release::Previous.program()?, &[], &[])?;
        let machines = Machines::join(cluster)?;
        for agent in &machines.agents {
            registry.serve_to(agent)?;
        }
        let mut fixture = Self { machines, image, containers: Vec::new() };
        let outcome = fixture
            .deploy(workloads::create)
            .and_then(|()| test(&mut fixture))
            .and_then(|()| fixture.deploy(|machines, _| workloads::replace_tasks(machines)));
        outcome.with_context(|| fixture.machines.diagnosis())
    }

    /// Runs `change`, which gets the image and may start and stop tasks. Afterwards the tasks must stay the same.
    pub(super) fn deploy(
        &mut self,
        change: impl FnOnce(&Machines, &str) -> Result<()>,
    ) -> Result<()> {
        change(&self.machines, &self.image)?;
        retry("the workloads", || workloads::check(&self.machines))?;
        self.containers = self.running_containers();
        ensure!(self.containers.len() >= workloads::TASK_COUNT, "{:#?}", self.containers);
        Ok(())
    }

    /// Installs `release` on the followers, on the leader, and then on the laptop.
    pub(super) fn install_on_masters(&mut self, release: Release) -> Result<()> {
        let leader = self.machines.operator().leading_master()?;
        for follower in self.masters_except(leader) {
            self.restart_master(follower, |master| release.install(master))?;
        }
        retry("the handover", || run(self.machines.operator(), "master hand-over"))?;
        self.check()?;
        self.restart_master(leader, |master| release.install(master))?;
        self.machines.laptop.set_program(&release.program()?);
        Ok(())
    }

    pub(super) fn install_on_agents(&mut self, release: Release) -> Result<()> {
        let visitors = self.visit(self.machines.masters().map(Machine::ip))?;
        for index in 0..self.machines.agents.len() {
            release.install(&mut self.machines.agents[index])?;
            self.check()?;
        }
        visitors.check_no_failure()
    }

    /// Runs `restart` on a master's machine. The routers of the other masters must fail no request meanwhile.
    pub(super) fn restart_master(
        &mut self,
        ip: Ipv4Addr,
        restart: impl FnOnce(&mut Machine) -> Result<()>,
    ) -> Result<()> {
        let visitors = self.visit(self.masters_except(ip))?;
        restart(self.machines.master(ip)?)?;
        self.check()?;
        self.visit([ip])?.check_no_failure()?;
        visitors.check_no_failure()
    }

    /// Waits until the cluster has recovered. Fails if a task has restarted, or if no new task can run.
    pub(super) fn check(&self) -> Result<()> {
        self.machines.wait_for_rows("masters", "following", 2)?;
        self.machines.wait_for_rows("agents", "active", self.machines.agents.len())?;
        retry("the workloads", || workloads::check(&self.machines))?;
        retry("a new task", || workloads::launch_task(&self.machines))?;
        let running = self.running_containers();
        for container in &self.containers {
            ensure!(running.contains(container), "{container:?} has ended; now {running:#?} run");
        }
        Ok(())
    }

    fn running_containers(&self) -> Vec<Init> {
        self.machines.agents.iter().flat_map(Machine::inits).collect()
    }

    fn masters_except(&self, excluded: Ipv4Addr) -> Vec<Ipv4Addr> {
        self.machines.masters().map(Machine::ip).filter(|ip| *ip != excluded).collect()
    }

    fn visit(&self, masters: impl IntoIterator<Item = Ipv4Addr>) -> Result<Visitors> {
        let routers = masters.into_iter().map(|ip| format!("{ip}:{ROUTER_PORT}")).collect();
        Visitors::start(&self.machines.laptop, routers, workloads::HOST, "/")
    }
}
