//! Compares the cost of a task's output with that in another build.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use mezzo_tests_harness::{Cluster, binary};

use super::comparison::start;
use super::{Driver, Sizes};
use crate::counters::{cpu_seconds, find_process};
use crate::result::{Goal, Measurement, Samples};

/// Writes a million lines of 100 bytes, each with its own system call, as a logger does.
const WRITER: [&str; 2] =
    ["awk", r#"BEGIN { for (i = 0; i < 1000000; i++) { printf "%099d\n", i; fflush() } }"#];
/// Time in which the agent destroys the container.
const CLEANUP_PAUSE: Duration = Duration::from_millis(200);

/// Runs the writer in turn on this build and on the program `other`.
///
/// # Errors
/// A cluster cannot be started, or a task fails.
pub fn compare(other: &Path, sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let clusters = [start(&binary("mezzo")?)?, start(other)?];
    let runtime = super::runtime()?;

    let mut costs = [Vec::new(), Vec::new()];
    for round in 0..sizes.batches {
        for side in [round % 2, 1 - round % 2] {
            let cpu_ms = runtime.block_on(measure(&clusters[side]))?;
            eprintln!("  {} build: {cpu_ms:.0} ms", ["this", "other"][side]);
            costs[side].push(cpu_ms);
        }
    }

    let [with, without] = costs;
    let subject = "ms of CPU time in task, init and agent for 100 MB of lines";
    let reference = format!("with {}", other.display());
    report(Samples { with, without }.ratio(
        "launch/output",
        Goal::AtMost(1.1),
        subject,
        &reference,
    )?);
    Ok(())
}

/// Returns the CPU time of one run, in milliseconds.
async fn measure(cluster: &Cluster) -> Result<f64> {
    let agent = cluster.agent_pid().context("the agent is not running")?;
    let launcher = find_process("mezzo-launcher", &cluster.directory().to_string_lossy())?;
    // The launcher reaps init, which has reaped the task.
    let total_seconds = || anyhow::Ok(cpu_seconds(agent, false)? + cpu_seconds(launcher, true)?);

    let mut driver = Driver::connect(cluster.address()).await?;
    let task = driver.task(&WRITER).cpus(2.0).mem(256.0);
    let before = total_seconds()?;
    driver.run_tasks([task].into()).await?;
    tokio::time::sleep(CLEANUP_PAUSE).await;
    let seconds = total_seconds()? - before;

    driver.teardown().await?;
    for sandbox in cluster.sandboxes() {
        std::fs::write(sandbox.join("stdout"), "").context("cannot free the disk space")?;
    }
    Ok(seconds * 1e3)
}
