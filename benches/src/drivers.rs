//! `drivers`: the same batch of tasks through gRPC and through the drivers of old frameworks.

use std::process::Command;

use anyhow::{Context, Result};
use mezzo_tests_harness::{
    Cluster, JavaProgram, LIBMESOS_INSTALLER, MESOS_JARS_INSTALLER, Options, output,
    python_with_libmesos,
};

use crate::conditions::Conditions;
use crate::launch::{Driver, Sizes};
use crate::result::{Baseline, Goal, Measurement, median};
use crate::rivals::install_with;

/// The goal for a driver's time, divided by the time through gRPC.
const SLOWDOWN_MAX: f64 = 1.3;

/// A scheduler program. It gets the master's address and the number of tasks as its last arguments,
/// and prints the seconds from its first offer to its last update.
struct Contender<'a> {
    name: &'static str,
    description: &'static str,
    command: &'a dyn Fn() -> Command,
}

/// Measures each contender against the Rust SDK. Every batch gets a new cluster.
///
/// # Errors
/// A driver cannot be installed, or a task does not finish.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let (rounds, tasks) = if sizes.quick { (1, 100) } else { (5, 1000) };
    let libmesos = install_with(LIBMESOS_INSTALLER, "libmesos")?;
    let original = || {
        let mut python = python_with_libmesos(&libmesos);
        python.args(["-c", include_str!("drivers/batch.py")]);
        python
    };
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/src/drivers/Batch.java");
    let jars = install_with(MESOS_JARS_INSTALLER, "mesos-jars")?;
    let java = JavaProgram::compile(source.as_ref(), jars)?;

    let contenders = [
        Contender {
            name: "drivers/v0",
            description: "Mesos' original driver, from Python 2",
            command: &original,
        },
        Contender {
            name: "drivers/jni",
            description: "Mesos' Java driver on our library, in a new JVM",
            command: &|| java.command("1.11.0"),
        },
    ];

    let conditions = Conditions::now()?;
    let mut grpc = Vec::new();
    let mut samples = vec![Vec::new(); contenders.len()];
    for _ in 0..rounds {
        grpc.push(through_grpc(tasks)?);
        for (contender, seconds) in contenders.iter().zip(&mut samples) {
            seconds.push(contender.measure(tasks)?);
        }
    }

    for (Contender { name, description, .. }, seconds) in contenders.into_iter().zip(samples) {
        let baseline = Baseline::paired(&seconds, &grpc);
        report(Measurement {
            name,
            value: median(&seconds),
            unit: "s",
            goal: Some(Goal::AtMost((SLOWDOWN_MAX * baseline.value * 1e3).round() / 1e3)),
            baseline: Some(baseline),
            conditions: conditions.clone(),
            note: format!("{tasks} tasks through {description}; baseline: gRPC"),
        });
    }
    Ok(())
}

fn through_grpc(tasks: usize) -> Result<f64> {
    let cluster = Cluster::start(Options::default())?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut driver = Driver::connect(cluster.address()).await?;
        Ok(driver.run_batch(&["/bin/true"], tasks).await?.as_secs_f64())
    })
}

impl Contender<'_> {
    fn measure(&self, tasks: usize) -> Result<f64> {
        let cluster = Cluster::start(Options::default())?;
        let result = output((self.command)().args([cluster.address(), &tasks.to_string()]))?;
        let seconds = String::from_utf8_lossy(&result.stdout).trim().parse();
        seconds.with_context(|| {
            format!("{} printed no time: {}", self.name, String::from_utf8_lossy(&result.stderr))
        })
    }
}
