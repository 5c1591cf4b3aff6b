//! Measures the time from a daemon's start until it serves requests.

use anyhow::Result;
use mezzo_tests_harness::{Cluster, Options};
use nix::sys::signal::Signal;

use super::Sizes;
use crate::conditions::Conditions;
use crate::result::{Goal, Measurement, Times};

/// Measures the startup times of the master and the agent: first with an empty work directory, then
/// after a restart.
pub(super) fn measure(sizes: &Sizes) -> Result<Vec<Measurement>> {
    let conditions = Conditions::now()?;
    let mut first = [Times::default(), Times::default()];
    let mut restart = [Times::default(), Times::default()];
    for _ in 0..sizes.starts {
        let mut cluster = Cluster::start(Options::default())?;
        first[0].add(cluster.master_startup_time());
        first[1].add(cluster.agent_startup_time());

        cluster.end_agent(Signal::SIGTERM)?;
        cluster.kill_master()?;
        cluster.start_master()?;
        cluster.start_agent()?;
        restart[0].add(cluster.master_startup_time());
        restart[1].add(cluster.agent_startup_time());
    }

    let names = [
        ("launch/start-master", "is leader and serves requests"),
        ("launch/start-agent", "has a launcher and serves requests"),
    ];
    let cases = names.into_iter().zip(first.iter().zip(&restart));
    Ok(cases
        .map(|((name, condition), (first, restart))| {
            let slower = first.quantile_ms(0.5).max(restart.quantile_ms(0.5));
            Measurement {
                name,
                value: slower,
                unit: "ms",
                goal: Some(Goal::AtMost(50.0)),
                baseline: None,
                conditions: conditions.clone(),
                note: format!(
                    "time from the start of the process until it {condition}; median of {} starts: {:.1} ms with an empty \
                     work directory, {:.1} ms on a restart; the value is the slower case",
                    sizes.starts,
                    first.quantile_ms(0.5),
                    restart.quantile_ms(0.5),
                ),
            }
        })
        .collect())
}
