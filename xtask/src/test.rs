//! `cargo xtask test`: runs the first tier of checks and tests, which is what CI runs, and the named suites.
//!
//! `.config/nextest.toml` assigns the tests to the first tier and the suites, and says which tests run alone.

use anyhow::Result;
use clap::ValueEnum;

use crate::steps::Steps;
use crate::{cargo, client, docs, ebpf, host, kills, nextest, outages, verify, vm, web};

/// Number of outages in the suite: ten rounds of 44. In total, the test kills the leader 200 times, pauses a master 100
/// times, and injects every other kind of outage ten times.
const SUITE_OUTAGE_COUNT: u32 = 440;

/// Flags of `cargo xtask test`.
#[derive(clap::Args)]
#[group(multiple = false)]
pub struct Options {
    /// Run only the tests of the first tier whose names contain one of these texts, and no lints
    #[arg(value_name = "FILTER")]
    filters: Vec<String>,
    /// Also run all named suites
    #[arg(long)]
    full: bool,
    /// Run only this suite; can be repeated
    #[arg(long = "suite", value_name = "NAME")]
    suites: Vec<Suite>,
}

/// Tests that take too long for every change.
#[derive(Clone, Copy, ValueEnum)]
enum Suite {
    /// Kill 1,000 processes of a cluster under load
    Kills,
    /// Inject 440 outages into three masters
    Outages,
    /// Install, upgrade and remove the Debian package under systemd
    Package,
    /// Test isolation on Debian's kernel with cgroup v2, in a virtual machine
    Vm,
    /// Check that the simulation finds known bugs
    DeliberateBugs,
    /// Run Spark on two agents, with faults
    Spark,
    /// Build and run the sample frameworks in Java, Scala, C++ and Go
    Samples,
    /// Rebuild the eBPF object and compare it with the committed object
    Ebpf,
    /// Compare the results of images with those of umoci and Podman
    Comparisons,
    /// Run Mesos' original scheduler driver and the programs of mesos-go
    Drivers,
    /// Run the client for Windows under Wine, and check that the client compiles for macOS
    Client,
    /// Use the web interface by keyboard and at 360 px, and check its screens with axe
    Accessibility,
    /// Run simulations, fuzz targets and property tests with new random seeds, and the engine of stateful services with 1,000 seeds
    Seeds,
    /// Operate ZooKeeper as a service, with faults
    Zookeeper,
    /// Operate Kafka as a service, with faults
    Kafka,
    /// Operate Cassandra as a service, with faults
    Cassandra,
    /// Operate HDFS as a service, with faults
    Hdfs,
    /// Operate MySQL as a service, with faults
    Mysql,
    /// Operate Elasticsearch as a service, with faults
    Elasticsearch,
    /// Operate YARN as a service, with faults
    Yarn,
}

impl Suite {
    fn run(self, steps: &mut Steps) {
        match self {
            Suite::Kills => steps.run("kills", || {
                nextest::run(["--profile=kills"])?;
                kills::run(&kills::Options { kills: kills::DEFAULT_COUNT, ..Default::default() })
            }),
            Suite::Outages => steps.run("outages", || {
                let count = Some(SUITE_OUTAGE_COUNT);
                outages::run(&outages::Options { count, ..Default::default() })
            }),
            Suite::Package => steps.run("package", || nextest::run(["--profile=package"])),
            Suite::Seeds => steps.run("seeds", nextest::run_with_random_seeds),
            Suite::Zookeeper => service_suite(steps, "zookeeper"),
            Suite::Kafka => service_suite(steps, "kafka"),
            Suite::Cassandra => service_suite(steps, "cassandra"),
            Suite::Hdfs => service_suite(steps, "hdfs"),
            Suite::Mysql => service_suite(steps, "mysql"),
            Suite::Elasticsearch => service_suite(steps, "elasticsearch"),
            Suite::Yarn => service_suite(steps, "yarn"),
            Suite::Vm => steps.run("vm", vm::suite),
            Suite::DeliberateBugs => {
                steps.run("deliberate-bugs", || nextest::run(["--profile=deliberate-bugs"]))
            }
            Suite::Spark => steps.run("spark", || nextest::run(["--profile=spark"])),
            Suite::Samples => steps.run("samples", || {
                host::prepare_samples()?;
                nextest::run(["--profile=samples"])
            }),
            Suite::Ebpf => steps.run("ebpf", ebpf::check),
            Suite::Comparisons => steps.run("comparisons", || {
                host::prepare_podman()?;
                nextest::run(["--profile=comparisons"])
            }),
            Suite::Drivers => steps.run("drivers", || {
                host::prepare_drivers()?;
                nextest::run(["--profile=drivers"])
            }),
            Suite::Client => {
                steps.run("windows", client::test_windows);
                steps.run("macos", client::check_macos)
            }
            Suite::Accessibility => {
                steps.run("accessibility", || nextest::run(["--profile=accessibility"]))
            }
        };
    }
}

fn service_suite(steps: &mut Steps, package: &'static str) -> bool {
    steps.run(package, || nextest::run(["--profile=services", &format!("services::{package}::")]))
}

/// Runs the steps that `options` select. Continues after a failure, so that a single run reports all failures.
///
/// # Errors
/// When a step fails.
pub fn run(options: &Options) -> Result<()> {
    let Options { filters, full, suites } = options;
    let is_whole_tier = filters.is_empty() && suites.is_empty();
    let mut steps = Steps::default();
    if !steps.run("host", || host::prepare_to_test().and_then(|()| web::prepare())) {
        return steps.finish();
    }
    if is_whole_tier {
        verify::run_all(&mut steps);
    }
    if !steps.run("build", cargo::build_all) {
        return steps.finish();
    }
    if suites.is_empty() {
        steps.run("tests", || nextest::run(filters.iter().map(String::as_str)));
    }
    if is_whole_tier {
        // nextest cannot run doctests.
        let doctests = ["test", "--workspace", "--locked", "--doc", "--no-fail-fast", "--quiet"];
        steps.run("doctests", || cargo::run(cargo::command(doctests)));
        steps.run("docs", || docs::build(&cargo::binaries()?));
    }
    let suites = if *full { Suite::value_variants() } else { suites };
    for suite in suites {
        suite.run(&mut steps);
    }
    steps.finish()
}
