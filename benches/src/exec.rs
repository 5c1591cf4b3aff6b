//! `exec`: a command in a running task, compared with Podman, and the start of a pod, compared with
//! single tasks.
//!
//! `mezzo exec TASK true` goes through the master, and its goal is a fifth of `podman exec`. The
//! goal of a pod with three tasks is the time of three single tasks.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use mezzo_sdk::{Image, Pod};
use mezzo_tests_harness::{Cluster, Options, Podman, Registry, binary};

use crate::conditions::Conditions;
use crate::images::run_command;
use crate::launch::{Driver, Sizes};
use crate::result::{Baseline, Goal, Measurement, median};

const SLEEP: [&str; 2] = ["sleep", "1000"];
/// Pause before a start, so that the previous start has been stored and acknowledged.
const PAUSE: Duration = Duration::from_millis(50);

/// Measures both latencies.
///
/// # Errors
/// The registry or the cluster cannot be started, or a task or a container fails.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let cluster = Cluster::start(Options::default())?;
    let registry = Registry::start()?;
    let image = registry.push_busybox("busybox", "", &[])?;
    report(command(&cluster, &image, sizes.crun)?);
    let runtime = tokio::runtime::Runtime::new().context("cannot start the async runtime")?;
    report(runtime.block_on(pod(&cluster, &image, sizes.crun))?);
    Ok(())
}

fn command(cluster: &Cluster, image: &str, rounds: usize) -> Result<Measurement> {
    let program = binary("mezzo")?;
    let podman = Podman::new()?;
    let mezzo = || {
        let mut command = Command::new(&program);
        command.env("MEZZO_MASTER", cluster.address());
        command
    };

    run_command(
        mezzo().args(["run", "--detach", "--name=box", "--image", image, "--"]).args(SLEEP),
    )?;
    run_command(podman.command().args(["pull", "--quiet", "--tls-verify=false", image]))?;
    run_command(podman.run_command().args(["--detach", "--name=box", image]).args(SLEEP))?;

    let conditions = Conditions::now()?;
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..rounds {
        for (mut command, times) in [(mezzo(), &mut ours), (podman.command(), &mut theirs)] {
            let begin = Instant::now();
            run_command(command.args(["exec", "box", "true"]))?;
            times.push(begin.elapsed().as_secs_f64() * 1e3);
        }
    }

    let note = "`mezzo exec TASK true` through the master; baseline: `podman exec` with runc";
    Ok(compare("exec/command", &ours, &theirs, 0.2, conditions, note))
}

async fn pod(cluster: &Cluster, image: &str, rounds: usize) -> Result<Measurement> {
    let mut driver = Driver::connect(cluster.address()).await?;

    let conditions = Conditions::now()?;
    let mut pods = Vec::new();
    let mut singles = Vec::new();
    for round in 0..rounds {
        for (pod, times) in
            [(Some(Pod::new(format!("pod.{round}"))), &mut pods), (None, &mut singles)]
        {
            let tasks = [(); 3].map(|()| driver.task(&SLEEP).image(Image::named(image)));
            tokio::time::sleep(PAUSE).await;
            times.push(driver.start_together(pod, &tasks).await?.as_secs_f64() * 1e3);
            driver.settle().await?;
        }
    }
    driver.teardown().await?;

    let note = "from ACCEPT until the three tasks of a pod run in a cached image, on the host's \
        network; baseline: three single tasks in one ACCEPT";
    Ok(compare("exec/pod-start", &pods, &singles, 1.0, conditions, note))
}

/// The goal is `factor` times the median of `reference`.
fn compare(
    name: &'static str,
    samples: &[f64],
    reference: &[f64],
    factor: f64,
    conditions: Conditions,
    note: &str,
) -> Measurement {
    Measurement {
        name,
        value: median(samples),
        unit: "ms",
        goal: Some(Goal::AtMost((factor * median(reference) * 100.0).round() / 100.0)),
        baseline: Some(Baseline::paired(samples, reference)),
        conditions,
        note: format!("{note}; median of {} rounds", samples.len()),
    }
}
