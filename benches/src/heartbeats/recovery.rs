//! The loss of a real agent in a cluster of 50,000 agents, where heartbeats are rare.
//!
//! The simulated agents have no ports, so the app and its spares run on real agents and pass real
//! checks.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Cluster, Marathon, Network, Options, Site, retry};
use serde_json::{Value, json};

use crate::api::scale_size;
use crate::launch::Sizes;
use crate::recovery::series::{Phase, Series};
use crate::result::Measurement;
use crate::simulators::{SimulatorOptions, Simulators};

/// The host of the master, the scheduler, the simulated agents and the real agent that survives.
const MAIN_HOST: usize = 0;
const LOST_HOST: usize = 1;
/// The rate at which the master of a large cluster sends heartbeats.
const HEARTBEATS_PER_SECOND: u32 = 5000;

#[derive(Debug)]
struct Times {
    suspect: Duration,
    capacity: Duration,
}

/// Runs `heartbeats/recovery`.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let agents = scale_size(sizes).agents;
    let series = Series::measure(sizes, |phase| {
        let network = Network::new(2)?;
        network.host(MAIN_HOST).run(|| {
            let mut cluster = Cluster::prepare(options(MAIN_HOST))?;
            cluster.start_master()?;
            lose_agent(&network, &mut cluster, agents, phase).with_context(|| cluster.logs())
        })
    })?;

    let loss = format!("time from the loss of a real agent among {agents} simulated agents");
    let note = format!("{loss} until its two instances are shown as unknown");
    report(series.row("heartbeats/recovery-suspect", |times| times.suspect, 12.5, &note));
    let note = format!("{loss} until their spares have passed a check");
    report(series.row("heartbeats/recovery-capacity", |times| times.capacity, 15.0, &note));
    Ok(())
}

fn lose_agent(
    network: &Network,
    cluster: &mut Cluster,
    agents: u32,
    phase: Phase,
) -> Result<Times> {
    let resources = "cpus:2;mem:2048";
    let simulated = SimulatorOptions { agents, resources, ..SimulatorOptions::default() };
    let _simulators = Simulators::start(cluster.address(), &simulated, cluster.directory())?;
    let mut lost = Cluster::prepare(options(LOST_HOST))?;
    lost.set_master(cluster.address());
    network.host(LOST_HOST).run(|| lost.start_agent_alone())?;

    let marathon = Marathon::start(cluster.address(), &[])?;
    let reply = marathon.request("POST", "/v2/apps", &app())?;
    ensure!(reply.status < 300, "the app was refused: {reply:?}");
    wait_for_instances(&marathon, "ready", 2)?;

    // The second real agent starts only now, so that both instances are on the agent that is lost.
    cluster.start_agent_alone()?;
    retry("the registration of all agents", || {
        let active = cluster.master_metric("master/slaves_active")?;
        ensure!(active == f64::from(agents + 2), "{active} agents are active");
        Ok(())
    })?;
    phase.wait(Duration::from_secs(1) * agents / HEARTBEATS_PER_SECOND);

    let begin = Instant::now();
    network.disconnect(LOST_HOST)?;
    wait_for_instances(&marathon, "unknown", 2)?;
    let suspect = begin.elapsed();
    wait_for_instances(&marathon, "ready", 2)?;
    Ok(Times { suspect, capacity: begin.elapsed() })
}

fn options(host: usize) -> Options {
    let ip = Network::address(host);
    let flags = vec![format!("--ip={ip}"), format!("--hostname={ip}"), "--insecure".to_owned()];
    Options { master_flags: flags.clone(), agent_flags: flags, ..Options::default() }
}

/// Returns an app whose first check runs after one second, as with `mezzo app create`.
fn app() -> Value {
    json!({
        "id": "/web",
        "cmd": Site::SERVER,
        "instances": 2,
        "healthChecks": [{"protocol": "MESOS_TCP", "delaySeconds": 1, "intervalSeconds": 2, "timeoutSeconds": 1}],
    })
}

fn wait_for_instances(marathon: &Marathon, state: &str, count: usize) -> Result<()> {
    retry(&format!("{count} {state} instances"), || {
        let status = marathon.request("GET", "/mezzo/v1/apps/web", &Value::Null)?.json();
        ensure!(status[state] == count, "{status:#}{}", marathon.logs());
        Ok(())
    })
}
