//! `disks`: the cost of disk limits, on the file system of the temporary directory.
//!
//! That file system decides whether the agent uses project quotas or measures. `launch-rate`
//! compares the agent with an agent that enforces no disk limits. `idle-cpu` is the CPU time of the
//! whole agent with 1,000 sleeping tasks of 100 files each.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use mezzo_tests_harness::{Cluster, Options};

use crate::conditions::Conditions;
use crate::counters::cpu_seconds;
use crate::launch::{Driver, Sizes, options, runtime};
use crate::result::{Baseline, Goal, Measurement, median};

const DISK_MB: f64 = 100.0;
/// A task that creates 100 files, and then sleeps.
const IDLE: [&str; 3] = ["bash", "-c", "for i in {1..100}; do : >$i; done; exec sleep 3600"];
/// The agent's default `--container-disk-watch-interval`.
const WATCH_INTERVAL: Duration = Duration::from_secs(5);

/// Runs the benchmarks.
///
/// # Errors
/// A cluster cannot be started, or a task does not run as expected.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let cluster = Cluster::start(options())?;
    let result = runtime()?.block_on(async {
        let mut driver = Driver::connect(cluster.address()).await?;
        report(launch_rate(&mut driver, sizes).await?);
        report(idle_cpu(&mut driver, &cluster, sizes).await?);
        driver.teardown().await
    });
    result.with_context(|| format!("logs: {}\nbench `disks` failed", cluster.logs()))
}

async fn launch_rate(enforcing: &mut Driver, sizes: &Sizes) -> Result<Measurement> {
    let flags = ["--enforce-container-disk-quota=false", "--disk-reserve=0"];
    let cluster =
        Cluster::start(Options { agent_flags: flags.map(str::to_owned).into(), ..options() })?;
    let mut unlimited = Driver::connect(cluster.address()).await?;

    let conditions = Conditions::now()?;
    let mut with = Vec::new();
    let mut without = Vec::new();
    for _ in 0..sizes.batches {
        with.push(batch_rate(enforcing, sizes.batch).await?);
        without.push(batch_rate(&mut unlimited, sizes.batch).await?);
    }
    unlimited.teardown().await?;

    Ok(Measurement {
        name: "disks/launch-rate",
        value: Baseline::paired(&with, &without).ratio,
        unit: "×",
        goal: Some(Goal::AtLeast(0.9)),
        baseline: None,
        conditions,
        note: format!(
            "{:.0} tasks/s with enforcement, {:.0} without; median of {} pairs of batches of {} `true` tasks with `disk`",
            median(&with),
            median(&without),
            sizes.batches,
            sizes.batch
        ),
    })
}

async fn batch_rate(driver: &mut Driver, count: usize) -> Result<f64> {
    let tasks = (0..count).map(|_| driver.task(&["true"]).disk(DISK_MB)).collect();
    let elapsed = driver.run_tasks(tasks).await?;
    driver.settle().await?;
    Ok(count as f64 / elapsed.as_secs_f64())
}

async fn idle_cpu(driver: &mut Driver, cluster: &Cluster, sizes: &Sizes) -> Result<Measurement> {
    let count = sizes.concurrent_tasks;
    let tasks = (0..count).map(|_| driver.task(&IDLE).disk(DISK_MB)).collect();
    driver.start_tasks(tasks).await?;
    driver.settle().await?;
    // Let the tasks create their files, and the agent count them.
    tokio::time::sleep(3 * WATCH_INTERVAL).await;

    let agent = cluster.agent_pid().context("the agent is not running")?;
    let conditions = Conditions::now()?;
    let begin = Instant::now();
    let before = cpu_seconds(agent, false)?;
    tokio::time::sleep(Duration::from_secs(sizes.seconds.into()).max(WATCH_INTERVAL)).await;
    Ok(Measurement {
        name: "disks/idle-cpu",
        value: (cpu_seconds(agent, false)? - before) / begin.elapsed().as_secs_f64() * 100.0,
        unit: "% of a core",
        goal: Some(Goal::AtMost(1.0)),
        baseline: None,
        conditions,
        note: format!(
            "the whole agent, with {count} sleeping tasks that have `disk` and 100 files each"
        ),
    })
}
