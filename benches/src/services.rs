//! `services`: Kafka as a service, compared with the same servers started by `kafka.sh`.

use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Mirror, ServiceCluster, ServiceOptions, output};

use crate::conditions::Conditions;
use crate::launch::Sizes;
use crate::result::{Baseline, Goal, Measurement, median};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/services/kafka.sh");

/// The script uses the same heap and password. Its servers have no memory limit, so the page cache gets room.
const CREATE: &str = "service create kafka --profile dev --wait --set runtime=host \
    --set heap=256 --set page_cache=1024 --set disk=2048 --set password=benchmark";

#[derive(Default)]
struct Samples {
    start_seconds: Vec<f64>,
    records_per_second: Vec<f64>,
}

/// Measures the time until the brokers are ready, and their throughput.
///
/// # Errors
/// Kafka cannot be downloaded or started, or a write fails.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let (rounds, records) = if sizes.quick { (1, "10000") } else { (3, "200000") };
    let cluster = ServiceCluster::start(ServiceOptions {
        agents: 1,
        packages: vec!["kafka"],
        ..Default::default()
    })?;
    let conditions = Conditions::now()?;
    let (mut ours, mut theirs) = (Samples::default(), Samples::default());
    for _ in 0..rounds {
        measure_service(&cluster, records, &mut ours)?;
        let [start_ms, rate] = script(&["baseline", records])?;
        theirs.start_seconds.push(start_ms / 1e3);
        theirs.records_per_second.push(rate);
    }

    report(Measurement {
        name: "services/kafka-start",
        value: median(&ours.start_seconds),
        unit: "s",
        goal: Some(Goal::AtMost((1.3 * median(&theirs.start_seconds) * 100.0).round() / 100.0)),
        baseline: Some(Baseline::paired(&ours.start_seconds, &theirs.start_seconds)),
        conditions: conditions.clone(),
        note: format!(
            "`mezzo service create --wait` for a controller and three brokers, with the profile dev and the host's \
            Java; baseline: a script formats and starts all four at once; median of {rounds} rounds"
        ),
    });
    report(Measurement {
        name: "services/kafka-throughput",
        value: median(&ours.records_per_second),
        unit: "records/s",
        goal: Some(Goal::AtLeast((0.95 * median(&theirs.records_per_second)).round())),
        baseline: Some(Baseline::paired(&ours.records_per_second, &theirs.records_per_second)),
        conditions,
        note: format!(
            "Kafka's ProducerPerformance writes {records} records of 1 kB to new brokers, with three replicas and \
            acks=all; baseline: the script's servers; median of {rounds} rounds"
        ),
    });
    Ok(())
}

fn measure_service(cluster: &ServiceCluster, records: &str, samples: &mut Samples) -> Result<()> {
    let begin = Instant::now();
    cluster.mezzo(&format!("{CREATE} --set mirror={}", cluster.mirror.url()))?;
    samples.start_seconds.push(begin.elapsed().as_secs_f64());
    let addresses = cluster.mezzo("service endpoints kafka addresses")?;
    let [rate] = script(&["produce", records, addresses.trim()])?;
    samples.records_per_second.push(rate);
    cluster.mezzo("service delete kafka --data --wait").map(drop)
}

/// Runs a function of the script, and returns the numbers that it prints.
fn script<const N: usize>(arguments: &[&str]) -> Result<[f64; N]> {
    let directory = tempfile::tempdir()?;
    let mut command = Command::new("bash");
    command.arg(SCRIPT).args(arguments).current_dir(directory.path());
    command.env("PACKAGE", Mirror::packages().join("kafka")).env("MIRROR", Mirror::download(&[])?);
    let output = output(&mut command)?;
    ensure!(output.status.success(), "{SCRIPT} failed: {output:?}");
    let text = String::from_utf8(output.stdout)?;
    let numbers: Vec<f64> = text.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
    <[f64; N]>::try_from(numbers)
        .ok()
        .with_context(|| format!("expected {N} numbers from {SCRIPT}, got '{text}'"))
}
