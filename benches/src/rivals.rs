//! `rivals`: runs the same workload on Mezzo, Mesos and Nomad. `docs/development/performance.md`
//! explains the method.
//!
//! - `round`: the workload and its measurements.
//! - `probe`: observes the start of tasks.
//! - `network`: the benchmark's network namespace.
//! - `figures`: turns the samples into results.
//! - `system`: the interface that `mezzo`, `mesos` and `nomad` implement.
//! - `framework`: the scheduler that drives both Mezzo and Mesos.
//! - `daemon`: runs and removes a rival's processes.
//! - `client`: JSON over HTTP.

mod client;
pub mod daemon;
mod figures;
mod framework;
pub mod mesos;
mod mezzo;
pub mod network;
pub mod nomad;
pub mod probe;
mod round;
pub mod system;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use self::figures::Samples;
use self::mesos::Mesos;
use self::mezzo::Mezzo;
use self::nomad::Nomad;
use self::round::Workload;
use crate::conditions::Conditions;
use crate::launch::Sizes;
use crate::result::Measurement;

const INSTALL_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/rivals/install.sh");

/// Installs the rivals if necessary, and measures all three systems.
///
/// # Errors
/// A system cannot be installed or started, or a task does not run.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let workload = if sizes.quick { Workload::QUICK } else { Workload::FULL };
    let install_dir = install()?;
    let libmesos = install_with(mezzo_tests_harness::LIBMESOS_INSTALLER, "libmesos")?;

    let conditions = Conditions::now()?;
    let samples = network::isolated(|| measure(&install_dir, &libmesos, &workload))?;
    for measurement in figures::compare(&samples, &workload, &conditions) {
        report(measurement);
    }
    Ok(())
}

/// Installs the rivals, and returns the parent of their directories `nomad`, `kubernetes` and
/// `proxies`.
pub fn install() -> Result<PathBuf> {
    install_with(INSTALL_SCRIPT, "rivals")
}

/// Runs the script `installer` on the directory `name` below Cargo's target directory, and returns
/// that directory.
pub fn install_with(installer: &str, name: &str) -> Result<PathBuf> {
    let executable = std::env::current_exe().context("cannot locate this executable")?;
    let target = executable
        .ancestors()
        .nth(2)
        .context("this executable is not in Cargo's `target` directory")?;
    let directory = target.join(name);

    let mut script = Command::new("bash");
    // Stdout is reserved for results.
    script.arg(installer).arg(&directory).stdout(std::io::stderr());
    let status = script.status().context("cannot start bash")?;
    ensure!(status.success(), "{installer} failed with {status}");
    Ok(directory)
}

/// Runs one system at a time. The order rotates from round to round.
fn measure(install_dir: &Path, libmesos: &Path, workload: &Workload) -> Result<Samples> {
    let mut samples = Samples::default();
    let mut systems: [(&str, round::Start, _); 3] = [
        ("Mezzo", &|| Ok(Box::new(Mezzo::start()?)), &mut samples.mezzo),
        ("Mesos", &|| Ok(Box::new(Mesos::start(libmesos)?)), &mut samples.mesos),
        ("Nomad", &|| Ok(Box::new(Nomad::start(&install_dir.join("nomad"))?)), &mut samples.nomad),
    ];

    for number in 1..=workload.rounds {
        for (name, start, samples) in &mut systems {
            let sample = round::measure(start, workload);
            let sample = sample.with_context(|| format!("cannot measure {name}"))?;
            eprintln!("  round {number}, {name}: {sample:.1?}");
            samples.push(sample);
        }
        systems.rotate_left(1);
    }
    Ok(samples)
}
