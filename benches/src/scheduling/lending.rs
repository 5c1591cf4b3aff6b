//! `scheduling/lending`, `scheduling/preemption` and `scheduling/quotas`: the gains and costs of
//! taking resources back.
//!
//! - `guarantee`: an idle guarantee is lent and reclaimed.
//! - `interference`: revocable CPU loops beside a `service`.
//! - `preemption`: a new guarantee in a full cluster.
//! - `quotas`: the allocator alone.
//! - `client`: the framework of these experiments.
//!
//! Each ratio is the median of 15 rounds that alternate with the baseline. `scheduling/lending`
//! needs two idle CPUs, and draws `benches/plots/lending-*.svg`.
//!
//! The idle guarantee is 75 % of the cluster. The service requests all CPUs, and uses 20 %. The
//! rows `qos-…` put a revocable loop without `cpu.idle`, or a loop outside Mezzo, on the service's
//! CPU. The new guarantee needs 20 of 1,000 full simulated agents.

mod client;
mod guarantee;
mod interference;
pub mod preemption;
pub mod quotas;
pub mod service;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Cluster, Options};

use crate::conditions::Conditions;
use crate::launch::Sizes;
use crate::result::{Goal, Measurement};

pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    tokio::runtime::Runtime::new()?.block_on(async {
        // The agent lends a task's unused CPUs only after a minute. The other experiments fill that
        // time.
        let oversubscription = interference::Oversubscription::start().await?;
        guarantee::run(sizes, report).await?;
        interference::evictions(sizes, report).await?;
        oversubscription.run(sizes, report).await
    })
}

/// The results with and without a mechanism, one pair per round.
#[derive(Default)]
struct Rounds(Vec<[f64; 2]>);

impl Rounds {
    fn add(&mut self, with: f64, without: f64) {
        self.0.push([with, without]);
    }

    fn ratio(&self, name: &'static str, goal: Goal, unit: &str, note: &str) -> Result<Measurement> {
        let ratio = super::ratio(name, goal, &self.0, unit)?;
        Ok(Measurement { note: format!("{note}; {}", ratio.note), ..ratio })
    }
}

fn figure(
    name: &'static str,
    value: f64,
    unit: &'static str,
    goal: Goal,
    note: String,
) -> Result<Measurement> {
    Ok(Measurement {
        name,
        value,
        unit,
        goal: Some(goal),
        baseline: None,
        conditions: Conditions::now()?,
        note,
    })
}

/// Starts a cluster whose agent evicts without a grace period.
fn start_cluster(cpus: usize, agent_flags: &str) -> Result<Cluster> {
    let agent_flags =
        agent_flags.split(' ').chain(["--eviction-grace=0secs"]).map(str::to_owned).collect();
    Cluster::start(Options {
        resources: format!("cpus:{cpus};mem:65536"),
        agent_flags,
        ..Options::default()
    })
}

fn set_quota(cluster: &Cluster, role: &str, flag: &str) -> Result<()> {
    let output = cluster.mezzo(&["quota", "set", role, flag])?;
    ensure!(output.status.success(), "could not set the quota of {role}: {output:?}");
    Ok(())
}
