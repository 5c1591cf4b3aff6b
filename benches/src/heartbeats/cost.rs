//! The cost of heartbeats. The baseline is a cluster whose agents do not ask for heartbeats.
//!
//! The clusters run one after the other. Side by side, the heartbeats of one cluster would also
//! slow the other cluster.
//!
//! The launches use the cluster of `api/scale`. On a shared machine, their rounds differ by more
//! than the goal's margin of 5 %. The CPU time is that of an idle master with 5,000 agents, each on
//! its own connection. Larger clusters get no more heartbeats per second.

use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::runtime::Runtime;

use crate::api::{Fixture, Load, TaskDuration, run_batch, scale_size};
use crate::conditions::Conditions;
use crate::counters;
use crate::launch::Sizes;
use crate::result::{Baseline, Goal, Measurement, median};

const NO_HEARTBEATS: &str = "--no-heartbeats";
const OWN_CONNECTIONS: &str = "--agents-per-connection=1";
const RESOURCES: &str = "cpus:2;mem:2048";
/// The share of the launch rate that must remain with heartbeats.
const RATE_GOAL: f64 = 0.95;
const LAUNCH_ROUNDS: usize = 3;
/// Number of tasks in a batch: about a second of work, so that no status update waits long enough
/// to be resent.
const BATCH: usize = 2000;
/// Number of agents with their own connections. From 2,500 agents on, a master sends 5,000
/// heartbeats per second in total.
const CONNECTED_AGENTS: u32 = 5000;

#[derive(Debug)]
struct Sample {
    launches_per_second: f64,
    suspicions: f64,
}

/// Runs `heartbeats/launches`.
pub fn launches(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let conditions = Conditions::now()?;
    let measure = |agent_flags| {
        with_master(agent_flags, |fixture| Runtime::new()?.block_on(launch_tasks(fixture, sizes)))
    };

    let mut with = Vec::new();
    let mut without = Vec::new();
    let mut suspicions = 0.0;
    let rounds = if sizes.quick { 1 } else { LAUNCH_ROUNDS };
    for _ in 0..rounds {
        let sample = measure(&[])?;
        suspicions += sample.suspicions;
        with.push(sample.launches_per_second);
        without.push(measure(&[NO_HEARTBEATS])?.launches_per_second);
    }

    report(Measurement {
        name: "heartbeats/launches",
        value: median(&with),
        unit: "tasks/s",
        goal: Some(Goal::AtLeast((median(&without) * RATE_GOAL).round())),
        baseline: Some(Baseline::paired(&with, &without)),
        conditions: conditions.clone(),
        note: format!(
            "tasks that end at once, in batches of {BATCH}, on {} simulated agents: {with:.0?}; baseline: without \
             heartbeats: {without:.0?}; the goal is {RATE_GOAL} x the baseline",
            scale_size(sizes).agents,
        ),
    });
    report(Measurement {
        name: "heartbeats/suspects",
        value: suspicions,
        unit: "agents",
        goal: Some(Goal::AtMost(0.0)),
        baseline: None,
        conditions,
        note: "false suspicions during heartbeats/launches, including the registration".to_owned(),
    });
    Ok(())
}

/// Runs `heartbeats/cpu`.
pub fn cpu(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let agents = if sizes.quick { CONNECTED_AGENTS / 20 } else { CONNECTED_AGENTS };
    let time = Duration::from_secs(sizes.seconds.into());
    let conditions = Conditions::now()?;

    // The simulator inherits the limit, and needs a descriptor for each agent.
    let (_, hard_limit) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit)?;

    let idle_cores = |agent_flags| {
        with_master(agent_flags, |fixture| {
            fixture.start_agents(agents, RESOURCES)?;
            let cpu_before = master_cpu_s(fixture)?;
            std::thread::sleep(time);
            Ok((master_cpu_s(fixture)? - cpu_before) / time.as_secs_f64())
        })
    };
    let with = idle_cores(&[OWN_CONNECTIONS])?;
    let without = idle_cores(&[OWN_CONNECTIONS, NO_HEARTBEATS])?;

    report(Measurement {
        name: "heartbeats/cpu",
        value: with - without,
        unit: "cores",
        goal: None,
        baseline: None,
        conditions,
        note: format!(
            "CPU use of an idle master with heartbeats ({with:.3}) minus that without them ({without:.3}); {agents} \
             simulated agents with one connection each, without TLS"
        ),
    });
    Ok(())
}

fn with_master<T>(agent_flags: &[&str], work: impl FnOnce(&mut Fixture) -> Result<T>) -> Result<T> {
    let agent_flags = agent_flags.iter().map(ToString::to_string).collect();
    let mut fixture = Fixture::start_with(Vec::new(), agent_flags)?;
    work(&mut fixture).with_context(|| format!("logs: {}", fixture.logs()))
}

/// Runs one batch after the other. A fixed rate would show no cost on a fast machine, and would
/// overload a slow machine.
async fn launch_tasks(fixture: &mut Fixture, sizes: &Sizes) -> Result<Sample> {
    let size = scale_size(sizes);
    let mut load = Load::subscribe(fixture.address(), size.frameworks, TaskDuration::Zero).await?;
    fixture.start_agents(size.agents, RESOURCES)?;
    run_batch(&mut load, BATCH).await?;

    let mut tasks = 0;
    let mut elapsed = Duration::ZERO;
    while elapsed < Duration::from_secs(sizes.seconds.into()) {
        elapsed += run_batch(&mut load, BATCH).await?;
        tasks += BATCH;
    }

    let sample = Sample {
        launches_per_second: tasks as f64 / elapsed.as_secs_f64(),
        suspicions: fixture.master_metric("master/slave_suspicions")?,
    };
    eprintln!("  {sample:.2?}");
    Ok(sample)
}

fn master_cpu_s(fixture: &Fixture) -> Result<f64> {
    counters::cpu_seconds(fixture.master_pid()?, false)
}
