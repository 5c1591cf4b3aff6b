//! Resizes a busy loop between 0.1 and 0.3 CPUs on a real agent.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use mezzo_sdk::v1::{TaskId, TaskState};
use mezzo_sdk::{Master, TaskSize, is_terminal};
use mezzo_tests_harness::Cluster;

use super::{Report, ratio};
use crate::counters::cpu_nanoseconds;
use crate::launch::{Driver, Sizes, options, runtime};
use crate::result::Goal::{AtLeast, AtMost};

/// Ten periods of the CPU quota.
const SAMPLE_TIME: Duration = Duration::from_secs(1);
const LOOP: &str = "while :; do :; done";

pub fn run(sizes: &Sizes, report: Report<'_>) -> Result<()> {
    let mut cluster = Cluster::start(options())?;
    runtime()?
        .block_on(measure(&mut cluster, sizes, report))
        .with_context(|| format!("logs: {}", cluster.logs()))
}

async fn measure(cluster: &mut Cluster, sizes: &Sizes, report: Report<'_>) -> Result<()> {
    let mut driver = Driver::connect(cluster.address()).await?;
    let master = Master::connect(cluster.address()).await?;
    let task = driver.task(&["sh", "-c", LOOP]);
    driver.start(&task).await?;

    // The command line of the container's init contains the loop too.
    let is_loop = |pid: &i32| {
        std::fs::read_to_string(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|line| line.starts_with("sh\0") && line.contains(LOOP))
    };
    // All samples come from this process, so a restart fails the benchmark.
    let pid =
        cluster.wait("the loop", |cluster| cluster.other_processes().into_iter().find(is_loop))?;

    let resize = async |driver: &mut Driver, cpus| {
        let begin = Instant::now();
        master
            .resize_task(TaskId { value: task.id().to_owned() }, None, TaskSize::new().cpus(cpus))
            .await?;
        driver.wait_for_update(task.id(), |state| state == TaskState::TaskRunning).await?;
        let latency = begin.elapsed();
        driver.settle().await?;

        // A new quota starts with a full period's allowance.
        tokio::time::sleep(SAMPLE_TIME / 10).await;
        let begin = Instant::now();
        let before = cpu_nanoseconds(pid)?;
        tokio::time::sleep(SAMPLE_TIME).await;
        anyhow::Ok((
            latency,
            (cpu_nanoseconds(pid)? - before) as f64 / begin.elapsed().as_nanos() as f64,
        ))
    };

    let mut uses = Vec::new();
    let mut latencies = Vec::new();
    for _ in 0..sizes.batches {
        let (latency, large) = resize(&mut driver, 0.3).await?;
        uses.push([large, resize(&mut driver, 0.1).await?.1]);

        let other = driver.task(&["true"]);
        let begin = Instant::now();
        // A shrink leaves an offer without memory, which `start` would not skip.
        driver.start_tasks([other.clone()].into()).await?;
        latencies.push([latency, begin.elapsed()].map(|time| time.as_secs_f64() * 1e3));
        driver.wait_for_update(other.id(), is_terminal).await?;
    }

    report(ratio("scheduling/resize-use-min", AtLeast(2.7), &uses, "CPUs")?);
    report(ratio("scheduling/resize-use-max", AtMost(3.3), &uses, "CPUs")?);
    report(ratio("scheduling/resize-latency", AtMost(1.0), &latencies, "ms for a launch")?);
    driver.teardown().await
}
