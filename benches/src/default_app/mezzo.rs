//! The app on one machine that `mezzo cluster init` has set up.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use mezzo_tests_harness::{JoinedCluster, Machine, Registry, retry};

use super::service::{Service, first_answer_ms};
use crate::counters;
use crate::page::HOST;
use crate::rivals::network;

/// Number of instances that share the cost of the commands in a measurement of CPU time.
const BATCH: usize = 100;
const RESOURCES: &str = "cpus:200;mem:65536;ports:[31000-32000]";
/// Time in which the kernel destroys the namespaces and cgroups of ended tasks.
const CLEANUP: Duration = Duration::from_secs(2);

pub struct Mezzo {
    cluster: JoinedCluster,
}

impl Mezzo {
    /// Starts the cluster with the `mezzo` at `program`. The app has run once, and has no instance.
    pub fn start(program: &Path, registry: &Registry, image: &str) -> Result<Mezzo> {
        let environment = [("MEZZO_RESOURCES", RESOURCES)];
        let cluster = JoinedCluster::init_with_program(program, &["--agent"], &environment)?;
        registry.serve_to(&cluster.first)?;

        let mezzo = Mezzo { cluster };
        retry("the app scheduler", || mezzo.run("app ls"))?;
        mezzo.run(&format!(
            "app create /shop/web --image {image} -p 8000 --route {HOST} --instances 0 --wait"
        ))?;
        first_answer_ms(&mezzo)?;
        Ok(mezzo)
    }

    /// Returns a machine on the same network that is not part of the cluster.
    pub fn unused_machine(&mut self) -> Result<Machine> {
        self.cluster.machine()
    }

    /// Returns the PSS of all processes on the machine.
    pub fn memory_mib(&self) -> Result<f64> {
        let mut total_kib = 0.0;
        for pid in self.cluster.first.host().run(network::processes)? {
            // This process shares the master's address space.
            if std::fs::read(format!("/proc/{pid}/comm"))? != b"mezzo-memory\n" {
                total_kib += counters::memory_kib(pid)?;
            }
        }
        Ok(total_kib / 1024.0)
    }

    /// Starts and stops many instances. Counts the CPU time of the whole machine, because kernel
    /// threads do a part of the work.
    pub fn cpu_ms_per_instance(&self) -> Result<f64> {
        let before = counters::machine_cpu_seconds()?;
        self.run(&format!("app scale /shop/web {BATCH} --wait"))?;
        self.scale_down()?;
        std::thread::sleep(CLEANUP);
        Ok((counters::machine_cpu_seconds()? - before) * 1e3 / BATCH as f64)
    }

    fn run(&self, command: &str) -> Result<()> {
        self.cluster.first.run(&Vec::from_iter(command.split(' '))).map(drop)
    }
}

impl Service for Mezzo {
    fn scale_up(&self) -> Result<()> {
        self.run("app scale /shop/web 1")
    }

    fn scale_down(&self) -> Result<()> {
        self.run("app scale /shop/web 0 --wait")
    }

    fn endpoint(&self) -> (&Machine, SocketAddr) {
        let machine = &self.cluster.first;
        (machine, SocketAddr::from((machine.ip(), 80)))
    }
}
