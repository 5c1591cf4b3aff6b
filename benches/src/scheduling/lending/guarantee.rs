//! A role leaves its guarantee idle, and then launches a task.

use anyhow::Result;

use super::client::{Client, borrower, framework, task};
use super::{Rounds, set_quota, start_cluster};
use crate::launch::Sizes;
use crate::result::{Goal, Measurement};

pub async fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let mut tasks = Rounds::default();
    let mut times = Rounds::default();
    for _ in 0..sizes.batches {
        let (plain_tasks, plain_ms) = round(false).await?;
        let (lent_tasks, reclaim_ms) = round(true).await?;
        tasks.add(lent_tasks, plain_tasks);
        times.add(reclaim_ms, plain_ms);
    }

    let note = "running batch tasks while a guarantee of 75 % is idle, with and without lending";
    report(tasks.ratio("scheduling/lent-tasks", Goal::AtLeast(3.5), "tasks", note)?);
    let note = "time from ACCEPT to TASK_RUNNING, with and without the eviction of a borrower";
    report(times.ratio("scheduling/reclaim", Goal::AtMost(3.0), "ms", note)?);
    Ok(())
}

/// Returns the number of batch tasks, and the milliseconds that the launch in the guaranteed role
/// takes.
async fn round(lends: bool) -> Result<(f64, f64)> {
    let cluster = start_cluster(16, if lends { "--lend=unallocated" } else { "--lend=off" })?;
    set_quota(&cluster, "web", "--guarantee=cpus:12")?;
    let sleeper = task(1.0, "exec sleep 1000");
    let batch_task = if lends { sleeper.clone().revocable() } else { sleeper.clone() };
    let batch = Client::launch(&cluster, borrower(), &batch_task, None).await?;
    // Keep the start of the batch commands out of the measurement.
    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    let web = Client::launch(&cluster, framework("web"), &sleeper, Some(1)).await?;
    Ok((batch.running as f64, web.launch_time.as_secs_f64() * 1e3))
}
