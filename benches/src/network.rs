//! `network`: tasks with their own networks.
//!
//! - `bridge`: mapped ports, compared with the host's network and with Podman.
//! - `cluster`: the network between the tasks of two machines.

pub mod bridge;
pub mod cluster;

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::Result;
use mezzo_sdk::Task;

use crate::launch::Driver;

/// Pause after a batch, so that the kernel's removal of its namespaces does not slow down the next
/// batch.
const CLEANUP_PAUSE: Duration = Duration::from_millis(1500);

/// Runs `tasks` to completion, and returns the number of tasks per second.
async fn launch_rate(driver: &mut Driver, tasks: VecDeque<Task>) -> Result<f64> {
    let count = tasks.len();
    let time = driver.run_tasks(tasks).await?;
    tokio::time::sleep(CLEANUP_PAUSE).await;
    Ok(count as f64 / time.as_secs_f64())
}
