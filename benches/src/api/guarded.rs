//! Measures the cost of all security features on launches. Compares two clusters with one real
//! agent each: an open cluster, and a cluster with certificates, ACLs, confinement and seccomp
//! filters.
//!
//! The overhead comes from `confinement`, which needs about ten more mounts and seven more
//! directories per container. Seccomp and the reduced capabilities cost almost nothing, because
//! containers inherit them from the zygote. TLS and ACLs have no measurable effect on launches.

use anyhow::{Context, Result};
use mezzo_sdk::Identity;
use mezzo_tests_harness::{Cluster, Options};

use super::load::{Load, TaskDuration};
use super::pollers::run_batch;
use super::secured::Keys;
use crate::conditions::Conditions;
use crate::result::{Baseline, Goal, Measurement, median};

pub struct Size {
    pub rounds: usize,
    /// Number of tasks per round.
    pub tasks: usize,
}

/// The agent flag for the unsecured cluster. It enables the isolators that limit and measure
/// resource use, but not those for confinement and seccomp.
const LIMITS_ONLY: &str = "--isolation=cpu,memory,pids,namespaces,ports,devices";
const AGENT_RESOURCES: &str = "cpus:4000;mem:4096000;disk:4000000";

pub async fn measure(size: &Size) -> Result<Vec<Measurement>> {
    let keys = Keys::for_principal("bench")?;
    let unsecured = Options {
        resources: AGENT_RESOURCES.to_owned(),
        agent_flags: vec![LIMITS_ONLY.to_owned()],
        ..Options::default()
    };
    let secured = Options {
        resources: AGENT_RESOURCES.to_owned(),
        master_flags: keys.master_flags(),
        agent_flags: keys.agent_flags(),
        ..Options::default()
    };

    let unsecured = start(unsecured)?;
    let secured = start(secured)?;
    let result = compare(&unsecured, &secured, keys.identity()?, size).await;
    result.with_context(|| format!("logs: {}{}", unsecured.logs(), secured.logs()))
}

/// Starts a cluster without waiting for the agent to register. The first offer signals that.
fn start(options: Options) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(options)?;
    cluster.start_master()?;
    cluster.start_agent_alone()?;
    Ok(cluster)
}

async fn compare(
    unsecured: &Cluster,
    secured: &Cluster,
    identity: Identity,
    size: &Size,
) -> Result<Vec<Measurement>> {
    let Size { rounds, tasks } = *size;
    let conditions = Conditions::now()?;
    let mut unsecured = Load::subscribe(unsecured.address(), 1, TaskDuration::Zero).await?;
    let mut secured =
        Load::subscribe_as(identity, secured.address(), 1, TaskDuration::Zero).await?;

    let mut durations = [Vec::new(), Vec::new()];
    // Round 0 is a warm-up. Alternate the order, because the second run benefits from warm caches.
    for round in 0..=rounds {
        let mut sides = [(&mut secured, 0), (&mut unsecured, 1)];
        sides.rotate_left(round % 2);
        for (load, side) in sides {
            durations[side].push(run_batch(load, tasks).await?.as_secs_f64());
        }
    }
    let [secured_times, unsecured_times] = durations.map(|times| times[1..].to_vec());

    unsecured.shutdown().await?;
    secured.shutdown().await?;

    Ok(vec![Measurement {
        name: "api/guarded-launches",
        value: Baseline::paired(&secured_times, &unsecured_times).ratio,
        unit: "x",
        goal: Some(Goal::AtMost(1.1)),
        baseline: None,
        conditions,
        note: format!(
            "slowdown from TLS, client certificates, ACLs, confinement and seccomp; workload: {tasks} `true` tasks on \
             a real agent, timed from the first ACCEPT to the last TASK_FINISHED; median of {rounds} rounds, each of \
             which measures both cases; {:.2} ms per task with these features, {:.2} ms without",
            median(&secured_times) / tasks as f64 * 1e3,
            median(&unsecured_times) / tasks as f64 * 1e3,
        ),
    }])
}
