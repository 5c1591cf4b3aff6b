//! `cargo xtask demo`: demonstrates apps, isolation and recovery on a single-machine cluster.
//!
//! The cluster uses one temporary directory, loopback and one cgroup root. It is removed at the end, on failure and on
//! Ctrl-C.
//!
//! - `cluster`: starts and removes the daemons.
//! - `app`, `scenarios`, `image`: the scenarios.
//! - `processes`: reads `/proc` to check Mezzo's reports.

mod app;
mod cluster;
mod image;
mod processes;
mod scenarios;

use std::time::Instant;

use anyhow::{Result, bail};

pub use self::cluster::Cluster;
use crate::{cargo, host, registry};

/// The result of one scenario, shown as one line of the demo's table.
struct ScenarioResult {
    title: &'static str,
    outcome: Result<String>,
    seconds: f64,
}

/// # Errors
/// When the cluster does not start, or a scenario fails.
pub fn run() -> Result<()> {
    if !nix::unistd::geteuid().is_root() {
        bail!("the demo must run as root, because it creates cgroups and namespaces");
    }
    host::prepare_to_demonstrate()?;
    registry::program()?;
    let arguments = ["build", "--package", "mezzo", "--package", "mezzo-agent-launcher"];
    cargo::run(cargo::command(arguments))?;

    let mut cluster = Cluster::new()?;
    let outcome = run_scenarios(&mut cluster);
    if outcome.is_err() {
        cluster.print_logs();
    }
    println!("cleaning up");
    let cleanup_result = cluster.clean_up();
    outcome.and(cleanup_result)
}

fn run_scenarios(cluster: &mut Cluster) -> Result<()> {
    println!(
        "starting a master, an agent and the app scheduler, data in {}",
        cluster.directory().display()
    );
    cluster.start_master(&[])?;
    cluster.start_agent()?;
    cluster.wait_for_agents(1)?;
    cluster.start_app_scheduler()?;

    type Scenario = fn(&mut Cluster) -> Result<String>;
    let all_scenarios: [(&'static str, Scenario); 8] = [
        ("an app runs behind the router", app::create),
        ("it is updated without downtime", app::update),
        ("a broken version rolls back by itself", app::roll_back),
        ("a CPU burner is limited to its share", scenarios::burner),
        ("a memory hog is killed and reported", scenarios::hog),
        ("a task survives kill -9 of the agent", scenarios::survivor),
        ("an image is pulled and runs", image::run),
        ("a batch of 200 short tasks", scenarios::batch),
    ];
    let mut results = Vec::new();
    for (title, scenario) in all_scenarios {
        println!("… {title}");
        let start = Instant::now();
        let outcome = scenario(cluster);
        let seconds = start.elapsed().as_secs_f64();
        results.push(ScenarioResult { title, outcome, seconds });
        // After Ctrl-C, return before the table is printed, so that the interrupted scenario is not shown as failed.
        cluster.check_interrupted()?;
    }
    print_table(&results);
    let failed = results.iter().filter(|result| result.outcome.is_err()).count();
    if failed > 0 {
        bail!("{failed} of {} scenarios failed", results.len());
    }
    Ok(())
}

fn print_table(results: &[ScenarioResult]) {
    let width = results.iter().map(|result| result.title.len()).max().unwrap_or(0);
    println!("\n{:<width$}  {:<6}  {:>6}  measurement", "scenario", "result", "s");
    println!("{:-<width$}  {:-<6}  {:->6}  {:-<40}", "", "", "", "");
    for result in results {
        let (status, measurement) = match &result.outcome {
            Ok(measurement) => ("ok", measurement.clone()),
            Err(error) => ("FAILED", format!("{error:#}")),
        };
        println!("{:<width$}  {status:<6}  {:>6.1}  {measurement}", result.title, result.seconds);
    }
    println!();
}
