//! The launch rate with an agent plugin, and the latency of launches while other launches hang in
//! the plugin.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Result, ensure};
use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::{Cluster, Options};

use super::{REFERENCE, server};
use crate::launch::{Driver, options};
use crate::result::{Goal, Measurement, Samples, Times};

const HANGING: usize = 32;
/// Number of sequential launches in one round. All rounds must end before the hanging calls time
/// out.
const LAUNCHES: usize = 10;
/// Pause after a sequential launch, in which the agent removes the container.
const PAUSE: Duration = Duration::from_millis(10);

pub(super) async fn measure(
    rounds: usize,
    batch: usize,
    report: &mut dyn FnMut(Measurement),
) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let socket = directory.path().join("socket");
    let mut hanging = server::start(&socket)?;
    let agent_flags = vec![format!("--plugin=bench=unix://{},timeout=60s", socket.display())];
    let cluster = Cluster::start(Options { agent_flags, ..options() })?;
    let plain_cluster = Cluster::start(options())?;
    let mut with = Driver::connect(cluster.address()).await?;
    let mut without = Driver::connect(plain_cluster.address()).await?;

    let mut rates = Samples::default();
    for _ in 0..rounds {
        rates.with.push(rate(&mut with, batch).await?);
        rates.without.push(rate(&mut without, batch).await?);
    }
    let subject = "tasks/s with empty Prepare, Isolate and Cleanup";
    report(rates.ratio("plugins/launch-rate", Goal::AtLeast(0.85), subject, REFERENCE)?);

    // Leave launches hanging in the plugin, to see whether they delay other launches.
    let tasks = (0..HANGING).map(|_| with.task(&["true"]).label(server::HANG, ""));
    let mut waiting = VecDeque::from_iter(tasks);
    while *hanging.borrow_and_update() < HANGING {
        with.launch_waiting(&mut waiting)?;
        tokio::select! {
            status = with.next() => drop(status?),
            changed = hanging.changed() => changed?,
        }
    }

    let mut latencies = Samples::default();
    for _ in 0..rounds {
        latencies.with.push(latency_ms(&mut with).await?);
        latencies.without.push(latency_ms(&mut without).await?);
    }
    ensure!(cluster.master_metric("master/tasks_failed")? == 0.0, "the hanging calls timed out");

    let subject =
        format!("ms from ACCEPT to TASK_RUNNING while {HANGING} launches hang in Isolate");
    report(latencies.ratio(
        "plugins/latency-while-hanging",
        Goal::AtMost(1.2),
        &subject,
        REFERENCE,
    )?);
    Ok(())
}

async fn rate(driver: &mut Driver, batch: usize) -> Result<f64> {
    Ok(batch as f64 / driver.run_batch(&["true"], batch).await?.as_secs_f64())
}

async fn latency_ms(driver: &mut Driver) -> Result<f64> {
    let mut times = Times::default();
    for _ in 0..LAUNCHES {
        let task = driver.task(&["true"]);
        times.add(driver.start(&task).await?.1);
        driver.wait_for_update(task.id(), |state| state == TaskState::TaskFinished).await?;
        driver.settle().await?;
        tokio::time::sleep(PAUSE).await;
    }
    Ok(times.quantile_ms(0.5))
}
