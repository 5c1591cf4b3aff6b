//! Measures the start of many instances on a real agent.

use anyhow::Result;
use mezzo_tests_harness::Cluster;
use serde_json::json;

use super::deployer::Deployer;
use super::{compare, time_ms};
use crate::conditions::Conditions;
use crate::launch::{self, Driver, Sizes};
use crate::result::Measurement;

const COMMAND: [&str; 2] = ["sleep", "3600"];

/// Runs `apps/start`. Each measurement gets a new cluster.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let count = sizes.concurrent_tasks;
    let rounds = if sizes.quick { 1 } else { 3 };
    let conditions = Conditions::now()?;

    let mut app_ms = Vec::new();
    let mut bare_ms = Vec::new();
    for _ in 0..rounds {
        app_ms.push(start_app(count)?);
        bare_ms.push(start_tasks(count)?);
    }

    let note = format!(
        "{count} instances of `sleep`, from the request to the end of the deployment; baseline: a framework \
         that stores nothing, until its last TASK_RUNNING"
    );
    report(compare("apps/start", &[app_ms, bare_ms], 1.3, &conditions, &note));
    Ok(())
}

fn start_app(count: usize) -> Result<f64> {
    let cluster = Cluster::start(launch::options())?;
    let mut deployer = Deployer::start(&cluster)?;
    let app = json!({
        "id": "/bench", "args": COMMAND, "instances": count, "cpus": 0.1, "mem": 32, "portDefinitions": [],
    });
    time_ms(|| deployer.deploy([app]))
}

fn start_tasks(count: usize) -> Result<f64> {
    let cluster = Cluster::start(launch::options())?;
    let runtime = launch::runtime()?;
    let mut driver = runtime.block_on(Driver::connect(cluster.address()))?;
    time_ms(|| runtime.block_on(driver.start_many(&COMMAND, count)))
}
