//! The cost of heartbeats. The baseline is a cluster whose agents do not ask for heartbeats.
//!
//! The clusters run one after the other. Side by side, the heartbeats of one cluster would also slow the other cluster.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::runtime::Runtime;

use crate::api::{Fixture, Load, ScaleSize, TaskDuration, scale_size};
use crate::conditions::Conditions;
use crate::counters;
use crate::launch::Sizes;
use crate::result::{Baseline, Goal, Measurement};

const NO_HEARTBEATS: &str = "--no-heartbeats";
const OWN_CONNECTIONS: &str = "--agents-per-connection=1";
const RESOURCES: &str = "cpus:2;mem:2048";
/// The share of the launch rate that must remain with heartbeats.
const RATE_GOAL: f64 = 0.95;
/// Number of agents with their own connections. From 2,500 agents on, a master sends 5,000 heartbeats per second in total.
const CONNECTED_AGENTS: u32 = 5000;

#[derive(Debug)]
struct Sample {
    launches_per_second: f64,
    master_cores: f64,
    suspicions: f64,
}

/// Runs `heartbeats/launches`.
pub fn launches(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let size = scale_size(sizes);
    let conditions = Conditions::now()?;
    let measure = |agent_flags| {
        with_master(agent_flags, |fixture| Runtime::new()?.block_on(launch_tasks(fixture, size)))
    };
    let (with, without) = (measure(&[])?, measure(&[NO_HEARTBEATS])?);
    report(Measurement {
        name: "heartbeats/launches",
        value: with.launches_per_second,
        unit: "tasks/s",
        goal: Some(Goal::AtLeast((without.launches_per_second * RATE_GOAL).round())),
        baseline: Some(Baseline::paired(
            &[with.launches_per_second],
            &[without.launches_per_second],
        )),
        conditions: conditions.clone(),
        note: format!(
            "as api/scale-launches, with {} simulated agents and {} launches/s requested; baseline: without heartbeats; \
             the master used {:.2} and {:.2} cores; the goal is {RATE_GOAL} x the baseline",
            size.agents, size.launches_per_second, with.master_cores, without.master_cores,
        ),
    });
    report(Measurement {
        name: "heartbeats/suspects",
        value: with.suspicions,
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

async fn launch_tasks(fixture: &mut Fixture, size: &ScaleSize) -> Result<Sample> {
    let task_duration = TaskDuration::Normal(size.mean_s);
    let mut load = Load::subscribe(fixture.address(), size.frameworks, task_duration).await?;
    fixture.start_agents(size.agents, RESOURCES)?;
    let rate = size.launches_per_second;
    load.request_at_rate(rate, Duration::from_secs(size.warm_up_s.into())).await?;

    let (begin, started_before, cpu_before) =
        (Instant::now(), load.counts().started, master_cpu_s(fixture)?);
    load.request_at_rate(rate, Duration::from_secs(size.seconds.into())).await?;
    let elapsed_s = begin.elapsed().as_secs_f64();
    let sample = Sample {
        launches_per_second: (load.counts().started - started_before) as f64 / elapsed_s,
        master_cores: (master_cpu_s(fixture)? - cpu_before) / elapsed_s,
        suspicions: fixture.master_metric("master/slave_suspicions")?,
    };
    eprintln!("  {sample:.2?}");
    ensure!(sample.launches_per_second > 0.0, "no task started: {:?}", load.counts());
    Ok(sample)
}

fn master_cpu_s(fixture: &Fixture) -> Result<f64> {
    counters::cpu_seconds(fixture.master_pid()?, false)
}
