//! Measures how the cost of a change, the scheduler's memory and its idle work depend on the number
//! of apps, and how a replacement depends on the number of agents.
//!
//! It compares 10,000 apps with 10 apps, 2,000 sleeping apps with 10 sleeping apps, and 5,000
//! agents with 3 agents. The cost of sleeping apps is the CPU time of scheduler and router.

use std::time::Duration;

use anyhow::Result;
use mezzo_tests_harness::{Cluster, Options};
use serde_json::{Value, json};

use super::deployer::Deployer;
use super::{compare, time_ms};
use crate::conditions::Conditions;
use crate::counters;
use crate::launch::Sizes;
use crate::result::{Goal, Measurement};
use crate::simulators::{SimulatorOptions, Simulators};

const FEW_APPS: usize = 10;
const APPS_PER_REQUEST: usize = 500;
const AGENTS: u32 = 100;
const FEW_AGENTS: u32 = 3;
/// Lets the declines of one replacement end before the next replacement is timed.
const PAUSE: Duration = Duration::from_secs(1);
const IDLE_WINDOW: Duration = Duration::from_secs(3);

/// A master, simulated agents and a scheduler with running apps.
struct Installation {
    deployer: Deployer,
    _agents: Simulators,
    _cluster: Cluster,
}

/// Runs `apps/scale`. A large and a small installation run side by side, and take turns.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let count = if sizes.quick { 1000 } else { 10_000 };
    let conditions = Conditions::now()?;
    let mut installations = Installation::start_pair(count, |number| app(number, 0))?;

    let mut times_ms = [Vec::new(), Vec::new()];
    for version in 1..=sizes.rounds / 3 {
        for (installation, times_ms) in installations.iter_mut().zip(&mut times_ms) {
            times_ms.push(time_ms(|| {
                installation.deployer.deploy([app(version % FEW_APPS, version)])
            })?);
        }
    }

    let setup = format!("{count} apps with one instance each, on {AGENTS} simulated agents");
    let note = format!(
        "{setup}; from the change of one app to the end of its deployment; baseline: {FEW_APPS} apps"
    );
    report(compare("apps/change", &times_ms, 2.0, &conditions, &note));

    let [large_kib, small_kib] =
        installations.each_ref().map(|each| counters::resident_kib(each.deployer.pid()));
    report(Measurement {
        name: "apps/memory",
        value: (large_kib? - small_kib?) / (count - FEW_APPS) as f64,
        unit: "KiB/app",
        goal: Some(Goal::AtMost(50.0)),
        baseline: None,
        conditions,
        note: format!("{setup}; resident memory of the scheduler beyond that with {FEW_APPS} apps"),
    });
    Ok(())
}

/// Runs `apps/sleeping`. The scheduler's process contains the router.
pub fn run_sleeping(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let count = if sizes.quick { 500 } else { 2000 };
    let installations = Installation::start_pair(count, sleeping_app)?;
    for installation in &installations {
        installation.deployer.wait_for_no_task()?;
    }

    let conditions = Conditions::now()?;
    let mut times_ms = [Vec::new(), Vec::new()];
    for _ in 0..5 {
        for (installation, times_ms) in installations.iter().zip(&mut times_ms) {
            let pid = installation.deployer.pid();
            let before = counters::cpu_nanoseconds(pid)?;
            std::thread::sleep(IDLE_WINDOW);
            times_ms.push(counters::cpu_nanoseconds(pid)?.saturating_sub(before) as f64 / 1e6);
        }
    }

    let note = format!(
        "CPU time of scheduler and router in {IDLE_WINDOW:?}, with {count} sleeping apps and no \
         task; baseline: {FEW_APPS} sleeping apps"
    );
    report(compare("apps/sleeping", &times_ms, 1.5, &conditions, &note));
    Ok(())
}

/// Runs `apps/agents`. A large and a small cluster run side by side, and take turns.
pub fn run_agents(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let agents = if sizes.quick { 1000 } else { 5000 };
    let start = |agents| Installation::start(agents, 1, |number| app(number, 0));
    let installations = [start(agents)?, start(FEW_AGENTS)?];

    let conditions = Conditions::now()?;
    let mut times_ms = [Vec::new(), Vec::new()];
    for _ in 0..if sizes.quick { 5 } else { 31 } {
        for (installation, times_ms) in installations.iter().zip(&mut times_ms) {
            std::thread::sleep(PAUSE);
            times_ms.push(installation.deployer.time_replacement_ms()?);
        }
    }

    let note = format!(
        "from the request to kill an instance until its successor runs, with {agents} simulated \
         agents; baseline: {FEW_AGENTS} agents"
    );
    report(compare("apps/agents", &times_ms, 1.1, &conditions, &note));
    Ok(())
}

impl Installation {
    /// Starts an installation with this number of apps, and a small installation.
    fn start_pair(apps: usize, define: fn(usize) -> Value) -> Result<[Installation; 2]> {
        Ok([
            Installation::start(AGENTS, apps, define)?,
            Installation::start(AGENTS, FEW_APPS, define)?,
        ])
    }

    fn start(agents: u32, apps: usize, define: fn(usize) -> Value) -> Result<Installation> {
        let mut cluster = Cluster::prepare(Options::default())?;
        cluster.start_master()?;
        let resources = "cpus:32;mem:131072;ports:[31000-32000]";
        let options = SimulatorOptions { agents, resources, ..SimulatorOptions::default() };
        let agents = Simulators::start(cluster.address(), &options, cluster.directory())?;
        let mut deployer = Deployer::start(&cluster)?;
        for numbers in Vec::from_iter(0..apps).chunks(APPS_PER_REQUEST) {
            deployer.deploy(numbers.iter().copied().map(define))?;
        }
        Ok(Installation { deployer, _agents: agents, _cluster: cluster })
    }
}

fn sleeping_app(number: usize) -> Value {
    let mut app = app(number, 0);
    app["mezzo"] = json!({
        "routes": [{"host": format!("app{number}.localhost")}],
        "autoscale": {"min": 0, "max": 1, "idleAfter": 1},
    });
    app
}

fn app(number: usize, version: usize) -> Value {
    json!({
        "id": format!("/team{}/app{number}", number / 100),
        "cmd": "serve --port $PORT0",
        "cpus": 0.1,
        "mem": 32,
        "env": {"VERSION": version.to_string(), "LOG_LEVEL": "info"},
        "labels": {"tier": "web"},
    })
}
