//! The messages between a real master and a real app scheduler. Unlike the counts of the cores,
//! they show whether the scheduler's shell asks for the capabilities that save messages.

use std::collections::BTreeMap;
use std::process::{Child, Command, Stdio};

use anyhow::{Result, ensure};
use mezzo_tests_budgets::{AGENTS_FEW, Counts, Floor, Operation};
use mezzo_tests_harness::{Cluster, Marathon, Options, binary, first_line, http_request, retry};

use crate::costs::words;

/// The counts, with the ends of the names of their metrics.
const METRICS: &[(&str, &str)] =
    &[("offers", "/offers/sent"), ("updates", "/events/update"), ("accepts", "/calls/accept")];

/// A process that simulates agents until it is dropped.
struct SimulatedAgents(Child);

impl SimulatedAgents {
    fn start(master: &str) -> Result<Self> {
        let mut command = Command::new(binary("mezzo-agent-simulated")?);
        // Without heartbeats, a busy machine makes no agent suspect.
        command.args(words(&format!("--master {master} --agents {AGENTS_FEW} --no-heartbeats")));
        let mut agents = Self(command.stdout(Stdio::piped()).spawn()?);

        let line = first_line(&mut agents.0)?;
        ensure!(line.starts_with("ready"), "the simulated agents did not register: {line:?}");
        Ok(agents)
    }
}

impl Drop for SimulatedAgents {
    fn drop(&mut self) {
        // The process may have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn messages_of_launch_keep_their_budget() -> Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    cluster.start_master()?;
    let _agents = SimulatedAgents::start(cluster.address())?;
    let _scheduler = Marathon::start(cluster.address(), &[])?;
    retry("the app scheduler", || run(&cluster, "app ls"))?;
    run(&cluster, "app create web --user nobody --instances 0 --min-healthy-time 0s -w -- serve")?;

    let launch = || {
        run(&cluster, "app scale web 0 --wait")?;
        let before = messages(&cluster)?;
        run(&cluster, "app scale web 1 --wait")?;
        Ok(messages(&cluster)?.above(&before))
    };

    let mut floor = Floor::default();
    Operation::of_daemons("launch_messages")?.check(|| floor.measure(launch))
}

fn run(cluster: &Cluster, line: &str) -> Result<()> {
    let output = cluster.mezzo(&words(line))?;
    ensure!(output.status.success(), "mezzo {line} failed: {output:?}");
    Ok(())
}

fn messages(cluster: &Cluster) -> Result<Counts> {
    let snapshot = http_request(cluster.address(), "localhost", "GET", "/metrics/snapshot", "")?;
    let metrics: BTreeMap<String, f64> = serde_json::from_str(&snapshot.body)?;

    let mut counts = Counts::default();
    for (metric, value) in metrics {
        if let Some((name, _)) = METRICS.iter().find(|(_, end)| metric.ends_with(end)) {
            counts.add(name, value as u64);
        }
    }
    Ok(counts)
}
