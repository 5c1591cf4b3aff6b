//! `postgres/throughput`: pgbench against a service, and against the same Patroni that `patroni.sh`
//! starts on the same machines.
//!
//! pgbench runs its default transaction with 8 clients at scale 10, for 20 s, over TLS. Three
//! rounds alternate, and only one side exists at a time. The client has one half of the CPUs, and
//! the servers have the other half.
//!
//! On two processors, all three machines thus share one processor, so the work beside PostgreSQL
//! counts three times. The readiness checks take 4 % of that processor, debug agents 2 %, and the
//! TLS of etcd 1 %. To keep that low, a steady server's check asks Patroni only every 5 s.

use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{
    JoinedServiceCluster, Machine, Mirror, PostgresTools, ServiceTestbed, end_of, output, retry,
};
use tempfile::TempDir;

use super::{AGENT_COUNT, create};
use crate::launch::Sizes;
use crate::result::{Goal, Measurement, Samples};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/postgres/patroni.sh");
const GOAL: f64 = 0.95;
/// The superuser's password in the servers of the script.
const PASSWORD: &str = "benchmark";

/// A cluster, and a root file system with the package's programs for the script.
struct Fixture {
    cluster: JoinedServiceCluster,
    root: TempDir,
    /// The length of each run of pgbench.
    seconds: u32,
}

/// The script's etcd and Patroni on one machine. Dropping it ends their processes.
struct Daemons(Child);

/// Runs `postgres/throughput`.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let (rounds, seconds) = if sizes.quick { (1, 5) } else { (3, 20) };
    let fixture = Fixture::start(seconds)?;

    // Only one side exists at a time, so the service's checks do not slow the baseline.
    let mut samples = Samples::default();
    for round in 1..=rounds {
        let ours = fixture.measure_service()?;
        let theirs = fixture.measure_by_hand()?;
        eprintln!("  round {round}: {ours:.0} against {theirs:.0} transactions per second");
        samples.with.push(ours);
        samples.without.push(theirs);
    }

    report(samples.ratio(
        "postgres/throughput",
        Goal::AtLeast(GOAL),
        "transactions per second of pgbench, with TLS and a synchronous replica",
        "with the same Patroni started by hand",
    )?);
    Ok(())
}

impl Fixture {
    fn start(seconds: u32) -> Result<Self> {
        let tools = PostgresTools::install()?;
        let cluster = tools.start_cluster(AGENT_COUNT)?;
        let fixture = Self { cluster, root: tempfile::tempdir()?, seconds };

        let mut unpack = fixture.script("unpack");
        unpack.arg(tools.image()).arg(Mirror::packages().join("postgres/software.lock"));
        fixture.run(unpack.arg(Mirror::download(&[])?))?;
        Ok(fixture)
    }

    fn measure_service(&self) -> Result<f64> {
        create(&self.cluster)?;
        let processes = self.cluster.agents.iter().flat_map(Machine::processes);
        self.run(self.script("move_to_server_cpus").args(processes.map(|pid| pid.to_string())))?;

        let addresses = self.cluster.endpoint("db", "addresses")?;
        let rate = self.pgbench(&addresses, &self.cluster.endpoint("db", "admin_password")?)?;
        self.cluster.mezzo("service delete db --data --wait")?;
        Ok(rate)
    }

    fn measure_by_hand(&self) -> Result<f64> {
        let ips = Vec::from_iter(self.cluster.agents.iter().map(|agent| agent.ip().to_string()));
        let mut daemons = Vec::new();
        for (agent, ip) in self.cluster.agents.iter().zip(&ips) {
            let mut serve = self.script("serve");
            serve.arg(ip).args(&ips).env("PGPASSWORD", PASSWORD).stdin(Stdio::piped());
            daemons.push(Daemons(agent.host().run(|| serve.spawn())?));
        }
        self.pgbench(&ips[..2].join(","), PASSWORD)
    }

    /// Returns the transactions per second of the primary among `hosts`.
    fn pgbench(&self, hosts: &str, password: &str) -> Result<f64> {
        let url = format!("postgresql://postgres@{hosts}/postgres?target_session_attrs=primary");
        let client = |function| {
            let mut command = self.script(function);
            self.run(command.args([&url, &self.seconds.to_string()]).env("PGPASSWORD", password))
        };

        retry("a synchronous replica", || client("require_synchronous_replica"))?;
        let rate = client("measure")?;
        rate.trim().parse().with_context(|| format!("expected a rate from {SCRIPT}, got '{rate}'"))
    }

    /// Returns a command that calls a function of the script.
    fn script(&self, function: &str) -> Command {
        let mut command = Command::new("bash");
        command.args([SCRIPT, function]).current_dir(&self.root);
        command
    }

    /// Runs `command` on the developer's machine, and returns its stdout.
    fn run(&self, command: &mut Command) -> Result<String> {
        let result = self.cluster.as_client(|| output(command))?;
        ensure!(result.status.success(), "{SCRIPT}: {}", String::from_utf8_lossy(&result.stderr));
        Ok(String::from_utf8(result.stdout)?)
    }
}

impl Drop for Daemons {
    fn drop(&mut self) {
        // The script exits at the end of its input. If it hangs, `end_of` kills it.
        drop(self.0.stdin.take());
        let _ = end_of(&mut self.0);
    }
}
