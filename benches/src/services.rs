//! `services`: Kafka as a service, compared with the same servers started by `kafka.sh`.
//!
//! The benchmark starts 20 brokers, and measures the throughput of three. It needs 8 GiB of memory.
//!
//! Before a broker starts, the script formats its directory with Java, and the service compiles one
//! class, which takes as long. The service also starts containers, and checks readiness every two
//! seconds. With Kafka's default election timeout, a new broker spins until a controller answers,
//! and so delays a controller on the same machine. Both sides raise that timeout.
//!
//! The producer runs on one half of the CPUs and the brokers on the other half, as if the client
//! had its own machine. A client on the brokers' saturated CPUs sees 13 to 20 % less throughput.
//! CPU cgroups cause that loss without Mezzo too, and most of all with a cgroup for each broker.

use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Mirror, ServiceCluster, ServiceOptions, ServiceTestbed, output};

use crate::conditions::Conditions;
use crate::launch::Sizes;
use crate::result::{Baseline, Goal, Measurement, median};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/services/kafka.sh");

/// The script uses the same password.
const CREATE: &str =
    "service create kafka --profile dev --wait --set runtime=host --set password=benchmark";

/// The script uses the same heap. Its servers have no memory limit, so the page cache gets room.
const THROUGHPUT_SIZES: &str = "--set heap=256 --set page_cache=1024 --set disk=2048";

/// Measures the time until the brokers are ready, and their throughput.
///
/// # Errors
/// Kafka cannot be downloaded or started, or a write fails.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let (rounds, brokers, records) =
        if sizes.quick { (1, "3", "10000") } else { (3, "20", "200000") };
    let cluster = ServiceCluster::start(ServiceOptions {
        agents: 1,
        packages: vec!["kafka"],
        ..Default::default()
    })?;
    // This order leaves the download out of the start. The script has its jars too.
    report(throughput(&cluster, rounds, records)?);
    report(start(&cluster, rounds, brokers)?);
    Ok(())
}

fn start(cluster: &ServiceCluster, rounds: usize, brokers: &str) -> Result<Measurement> {
    let conditions = Conditions::now()?;
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..rounds {
        let begin = Instant::now();
        create(cluster, &format!("--set brokers={brokers}"))?;
        ours.push(begin.elapsed().as_secs_f64());
        cluster.mezzo("service delete kafka --data --wait")?;
        theirs.push(script(&["start", brokers, "128m"])? / 1e3);
    }

    Ok(Measurement {
        name: "services/kafka-start",
        value: median(&ours),
        unit: "s",
        goal: Some(Goal::AtMost((1.2 * median(&theirs) * 100.0).round() / 100.0)),
        baseline: Some(Baseline::paired(&ours, &theirs)),
        conditions,
        note: format!(
            "`mezzo service create --wait` for a controller and {brokers} brokers, with the profile dev and the host's \
            Java; baseline: a script formats all servers with Kafka's tool and starts them at once; median of {rounds} rounds"
        ),
    })
}

fn throughput(cluster: &ServiceCluster, rounds: usize, records: &str) -> Result<Measurement> {
    let conditions = Conditions::now()?;
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..rounds {
        create(cluster, THROUGHPUT_SIZES)?;
        let addresses = cluster.mezzo("service endpoints kafka addresses")?;
        ours.push(script(&["produce", records, addresses.trim()])?);
        cluster.mezzo("service delete kafka --data --wait")?;
        theirs.push(script(&["start_and_produce", records])?);
    }

    Ok(Measurement {
        name: "services/kafka-throughput",
        value: median(&ours),
        unit: "records/s",
        goal: Some(Goal::AtLeast((0.95 * median(&theirs)).round())),
        baseline: Some(Baseline::paired(&ours, &theirs)),
        conditions,
        note: format!(
            "Kafka's ProducerPerformance writes {records} records of 1 kB to three new brokers, with three replicas and \
            acks=all, from other CPUs than the brokers'; baseline: the script's servers; median of {rounds} rounds"
        ),
    })
}

fn create(cluster: &ServiceCluster, flags: &str) -> Result<()> {
    cluster.mezzo(&format!("{CREATE} {flags} --set mirror={}", cluster.mirror.url())).map(drop)
}

/// Runs a function of the script, and returns the number that it prints.
fn script(arguments: &[&str]) -> Result<f64> {
    let directory = tempfile::tempdir()?;
    let mut command = Command::new("bash");
    command.arg(SCRIPT).args(arguments).current_dir(directory.path());
    command.env("PACKAGE", Mirror::packages().join("kafka")).env("MIRROR", Mirror::download(&[])?);
    let output = output(&mut command)?;
    ensure!(output.status.success(), "{SCRIPT} failed: {output:?}");
    let text = String::from_utf8(output.stdout)?;
    text.trim().parse().with_context(|| format!("expected a number from {SCRIPT}, got '{text}'"))
}
