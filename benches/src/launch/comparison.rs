//! Compares the cost per task and the agent's restart with those of another build
//! (`cargo xtask bench --against`).
//!
//! The CPU time of a task varies by more than 10 % from one minute to the next on a shared machine,
//! so two separate runs cannot show a change of a few percent. Here both builds run at the same
//! time and take turns.
//!
//! The other build's `mezzo-launcher` must lie beside its `mezzo`. The frameworks always come from
//! the current code. A name after the path selects another comparison, whose goal is a ratio to
//! commit `72862044`:
//!
//! - `launch/recovery`: until an agent with 1,000 tasks serves after `kill -9`; at most a third.
//! - `launch/output`: the CPU time for 100 MB of output in lines of 100 bytes; at most 1.1.
//! - `default-app`: the row `default-app/cpu`; at most 0.8.
//! - `api/scale`: the row `api/scale-cpu-calm`, with tasks of 8 s; at most two thirds.
//! - `failover`: the row `failover/commit`, with 40,000 agents and 80,000 tasks; at most 0.55.
//! - `router`: requests per CPU second, without and with TLS; at least 1.
//!
//! The results of comparisons are only printed.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use mezzo_tests_harness::{Cluster, binary};

use super::many_tasks::{FOREVER, restart_agent};
use super::{Driver, Sizes, cost};
use crate::result::{Baseline, Goal, Measurement, Samples, median};

/// Number of tasks that a build runs in one turn. The kernel reports CPU time in steps of 10 ms, so
/// a turn must be long enough for one step to be below 1 % of its CPU time.
const TASKS_PER_TURN: usize = 500;
/// Time in which a restarted agent finishes its background work, which would slow the other down.
const RESTART_PAUSE: Duration = Duration::from_secs(2);

/// Runs the measurements of `cost` in turn on this build and on the program `other`, and reports
/// the medians.
///
/// # Errors
/// A cluster cannot be started, or a task does not run as expected.
pub fn run(other: &Path, sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let clusters = [start(&binary("mezzo")?)?, start(other)?];
    let [this_build, other_build] =
        super::runtime()?.block_on(measure_alternately(&clusters, sizes))?;

    for (this_rounds, other_rounds) in this_build.into_iter().zip(other_build) {
        let values = |rounds: &[Measurement]| Vec::from_iter(rounds.iter().map(|row| row.value));
        let this_values = values(&this_rounds);
        let other_values = values(&other_rounds);
        let first = this_rounds.into_iter().next().context("no round was measured")?;
        report(Measurement {
            value: median(&this_values),
            baseline: Some(Baseline::paired(&this_values, &other_values)),
            note: format!("median of {} rounds; baseline: {}", this_values.len(), other.display()),
            ..first
        });
    }
    Ok(())
}

/// Restarts the agents of this build and of the program `other` in turn, each with many tasks.
///
/// # Errors
/// A cluster cannot be started, or an agent does not recover all its tasks.
pub fn recovery(other: &Path, sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let task_count = sizes.concurrent_tasks;
    let mut this_build = start(&binary("mezzo")?)?;
    let mut other_build = start(other)?;
    let runtime = super::runtime()?;
    let _drivers = [
        runtime.block_on(start_tasks(&this_build, task_count))?,
        runtime.block_on(start_tasks(&other_build, task_count))?,
    ];

    let restart = |cluster: &mut Cluster| {
        std::thread::sleep(RESTART_PAUSE);
        restart_agent(cluster, task_count)
    };
    let mut samples = Samples::default();
    for _ in 0..sizes.recoveries {
        samples.with.push(restart(&mut this_build)?.total_ms);
        samples.without.push(restart(&mut other_build)?.total_ms);
    }

    let subject = format!("ms until a restarted agent with {task_count} tasks serves");
    let reference = format!("with {}", other.display());
    report(samples.ratio("launch/recovery", Goal::AtMost(0.333), &subject, &reference)?);
    Ok(())
}

/// Starts tasks that run until the returned framework is dropped.
async fn start_tasks(cluster: &Cluster, count: usize) -> Result<Driver> {
    let mut driver = Driver::connect(cluster.address()).await?;
    driver.start_many(&FOREVER, count).await?;
    driver.settle().await?;
    Ok(driver)
}

pub(super) fn start(program: &Path) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(super::options())?;
    cluster.upgrade_to(program.to_owned());
    let started = cluster.start_master().and_then(|()| cluster.start_agent());
    started.with_context(|| format!("cannot start a cluster with {}", program.display()))?;
    Ok(cluster)
}

/// Returns the measurements as `result[cluster][metric][round]`.
async fn measure_alternately(
    clusters: &[Cluster; 2],
    sizes: &Sizes,
) -> Result<[Vec<Vec<Measurement>>; 2]> {
    let mut drivers = [
        Driver::connect(clusters[0].address()).await?,
        Driver::connect(clusters[1].address()).await?,
    ];

    let mut results = [Vec::new(), Vec::new()];
    for round in 0..sizes.batches {
        // Each build goes first in every other round, because the kernel is still cleaning up after
        // the previous turn.
        for side in [round % 2, 1 - round % 2] {
            let rows = cost::measure(&mut drivers[side], &clusters[side], TASKS_PER_TURN).await?;
            results[side].resize_with(rows.len(), Vec::new);
            for (rounds, row) in results[side].iter_mut().zip(rows) {
                let build = ["this", "other"][side];
                let Measurement { value, unit, note, .. } = &row;
                eprintln!("  {build} build: {value:.3} {unit}; {note}");
                rounds.push(row);
            }
        }
    }
    Ok(results)
}
