//! `secrets`: the time that secrets from the masters' store add to a launch.
//!
//! Tasks with five secrets in variables and tasks without secrets take turns for 300 rounds, on a
//! cluster from `mezzo cluster init`. The time runs from ACCEPT to `TASK_RUNNING`.

use std::time::Duration;

use anyhow::{Context, Result};
use mezzo_sdk::v1::TaskState;
use mezzo_sdk::{Secret, Task};
use mezzo_tests_harness::JoinedCluster;

use crate::administrator;
use crate::launch::{Driver, Sizes};
use crate::result::{Goal, Measurement, Samples};

const NAMES: [&str; 5] = ["first", "second", "third", "fourth", "fifth"];
const VALUE: &str = "a password that has 32 letters..";
/// Pause after a launch, in which the agent removes the container.
const PAUSE: Duration = Duration::from_millis(20);

/// Compares launches with and without secrets, on one machine with default settings.
///
/// # Errors
/// The cluster cannot be started, or a task fails.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let machine = JoinedCluster::init(&["--agent"])?.first;
    let samples = administrator::run_on(&machine, async |mut driver, master| {
        for name in NAMES {
            master.set_secret("*", name, VALUE).await?;
        }
        measure(&mut driver, sizes).await
    });
    let samples = samples.with_context(|| machine.diagnosis([&machine]))?;
    let subject = "ms from ACCEPT to TASK_RUNNING with five secrets in variables";
    report(samples.ratio("secrets/launch", Goal::AtMost(1.1), subject, "without secrets")?);
    Ok(())
}

async fn measure(driver: &mut Driver, sizes: &Sizes) -> Result<Samples> {
    let check = driver.task(&["sh", "-c", &format!("test \"$fifth\" = '{VALUE}'")]);
    launch_ms(driver, &with_secrets(check)).await.context("a task did not get its secrets")?;
    let mut samples = Samples::default();
    for _ in 0..sizes.rounds {
        let task = with_secrets(driver.task(&["true"]));
        samples.with.push(launch_ms(driver, &task).await?);
        let task = driver.task(&["true"]);
        samples.without.push(launch_ms(driver, &task).await?);
    }
    Ok(samples)
}

fn with_secrets(task: Task) -> Task {
    NAMES.into_iter().fold(task, |task, name| task.secret(name, Secret::named(name)))
}

async fn launch_ms(driver: &mut Driver, task: &Task) -> Result<f64> {
    let (_, time) = driver.start(task).await?;
    driver.wait_for_update(task.id(), |state| state == TaskState::TaskFinished).await?;
    driver.settle().await?;
    tokio::time::sleep(PAUSE).await;
    Ok(time.as_secs_f64() * 1e3)
}
