//! Measures writes into a project's volume while the agent limits it and the scheduler grows it.
//!
//! A container writes and syncs 512 MiB. The baseline is a process of the host in a plain
//! directory, and the goal is 0.98 of its speed.

use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Cluster, Options, Registry};
use serde_json::json;

use super::deployer::Deployer;
use crate::launch::Sizes;
use crate::result::{Goal, Measurement, Samples};
use crate::rivals::network::isolated;

/// Size of each file. It exceeds the first size of a volume.
const FILE_MIB: u32 = 512;

/// Runs `apps/volume`, in a network namespace that plays the host.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    report(isolated(|| measure(if sizes.quick { 4 } else { 60 }))?);
    Ok(())
}

fn measure(rounds: usize) -> Result<Measurement> {
    let cluster = Cluster::start(Options::default())?;
    let registry = Registry::start()?;
    let image = registry.push_busybox("busybox", "", &[])?;

    let mut deployer = Deployer::start(&cluster)?;
    deployer.deploy([json!({
        "id": "/shop/db", "role": "shop", "cmd": "exec sleep 3600", "cpus": 2, "mem": 2048,
        "container": {"type": "DOCKER", "docker": {"image": image}},
        "mezzo": {"volumes": [{"name": "data", "path": "/data"}]},
    })])?;

    let in_volume = script("/data");
    let in_directory = script(&cluster.directory().display().to_string());
    let volume = || speed(&cluster.mezzo(&["exec", "/shop/db", "--", "sh", "-ec", &in_volume])?);
    let directory = || speed(&Command::new("busybox").args(["sh", "-ec", &in_directory]).output()?);

    // The sides take turns in going first, because a disk is slower right after a write.
    let mut samples = Samples::default();
    for _ in 0..rounds / 2 {
        samples.with.push(volume()?);
        samples.without.push(directory()?);
        samples.without.push(directory()?);
        samples.with.push(volume()?);
    }

    let subject = format!("MiB/s of a container that writes and syncs {FILE_MIB} MiB in a volume");
    let reference = "for a process of the host in a plain directory";
    samples.ratio("apps/volume", Goal::AtLeast(0.98), &subject, reference)
}

/// Returns a script that prints the time before and after it writes a file, so that the
/// start of the script does not count.
fn script(directory: &str) -> String {
    format!(
        "cd {directory}; rm -f large; busybox sync -f .
         echo $EPOCHREALTIME
         busybox dd if=/dev/zero of=large bs=1M count={FILE_MIB} conv=fsync
         echo $EPOCHREALTIME"
    )
}

/// Returns the MiB per second of a [`script`].
fn speed(output: &Output) -> Result<f64> {
    ensure!(output.status.success(), "the write failed: {output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    let times: Vec<f64> = text.lines().filter_map(|line| line.parse().ok()).collect();
    let [start, end] = times.try_into().ok().with_context(|| format!("no times in {text:?}"))?;
    Ok(f64::from(FILE_MIB) / (end - start))
}
