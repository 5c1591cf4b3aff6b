//! `cargo xtask demo`: demonstrates apps, isolation and recovery on a single-machine cluster.
//!
//! The cluster uses one temporary directory, loopback and one cgroup root. It is removed at the
//! end, on failure and on Ctrl-C.
//!
//! - `cluster`: starts and removes the daemons.
//! - `mode`: chooses between isolated tasks and the rootless mode.
//! - `app`, `scenarios`, `image`, `source`: the scenarios.
//! - `processes`: reads `/proc` to check Mezzo's reports.

mod app;
mod cluster;
mod image;
mod mode;
mod processes;
mod scenarios;
mod source;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Result, bail};

pub use self::cluster::Cluster;
pub use self::mode::Mode;
use crate::cargo::{self, Cache};
use crate::host;
use crate::packages::{self, CURL, EXAMPLES, IMAGES, PYTHON};
use crate::preflight::{Preflight, Requirement};

/// Flags of `cargo xtask demo`.
#[derive(clap::Args)]
pub struct Options {
    /// Use mezzo and mezzo-launcher from this directory instead of installing packages and building
    #[arg(long, value_name = "DIR")]
    binaries: Option<PathBuf>,

    /// Also build an app from source, with the packages of Buildah in this directory [default:
    /// download them with micromamba, unless --binaries is given]
    #[arg(long, value_name = "DIR")]
    build_packages: Option<PathBuf>,
}

#[derive(Clone, Copy)]
struct Scenario {
    title: &'static str,
    requirement: Option<Requirement>,
    /// Runs the scenario, and returns a description of its measurement.
    run: fn(&mut Cluster) -> Result<String>,
}

const WEB_SERVER: Option<Requirement> = Some(Requirement::Package(packages::WEB_SERVER));
const ISOLATION: Option<Requirement> = Some(Requirement::Privileges);

const SCENARIOS: &[Scenario] = &[
    Scenario { title: "an app runs behind the router", requirement: WEB_SERVER, run: app::create },
    Scenario {
        title: "the app is updated without downtime",
        requirement: WEB_SERVER,
        run: app::update,
    },
    Scenario {
        title: "a broken version rolls back by itself",
        requirement: WEB_SERVER,
        run: app::roll_back,
    },
    Scenario { title: "a request wakes a sleeping app", requirement: WEB_SERVER, run: app::wake },
    Scenario {
        title: "a CPU burner is limited to its share",
        requirement: ISOLATION,
        run: scenarios::burner,
    },
    Scenario {
        title: "a memory hog is killed and reported",
        requirement: ISOLATION,
        run: scenarios::hog,
    },
    Scenario {
        title: "a task survives kill -9 of the agent",
        requirement: None,
        run: scenarios::survivor,
    },
    Scenario { title: "an image is pulled and runs", requirement: ISOLATION, run: image::run },
    Scenario { title: "a batch of 200 short tasks", requirement: None, run: scenarios::batch },
];

/// Runs only with the packages of Buildah, which the README's commands do not require.
const FROM_SOURCE: Scenario =
    Scenario { title: "an app is built from source", requirement: ISOLATION, run: source::run };

/// The result of one scenario, shown as one line of the demo's table.
struct ScenarioResult {
    title: &'static str,
    outcome: Result<String>,
    seconds: f64,
}

/// Checks the machine, builds Mezzo, and runs the scenarios that the machine allows.
///
/// # Errors
/// When the cluster does not start, or a scenario fails.
pub fn run(options: &Options) -> Result<()> {
    let mut preflight = Preflight::default();
    let mut scenarios = SCENARIOS.to_vec();
    scenarios.retain(|scenario| match scenario.requirement {
        Some(requirement) => preflight.allows(scenario.title, requirement),
        None => true,
    });
    preflight.announce()?;

    let mode = Mode::detect()?;
    let binaries = match &options.binaries {
        Some(directory) => std::path::absolute(directory)?,
        None => build(mode)?,
    };

    let mut cluster = Cluster::new(&binaries, mode)?;
    if mode == Mode::Isolated
        && let Some(packages) = build_packages(options, &mut preflight)?
    {
        source::leave_host_network()?;
        cluster.set_build_packages(packages);
        scenarios.push(FROM_SOURCE);
    }

    let outcome = run_scenarios(&mut cluster, &scenarios);
    if outcome.is_err() {
        cluster.print_logs();
    }

    println!("cleaning up");
    let cleanup_result = cluster.clean_up();
    preflight.print();
    outcome.and(cleanup_result)
}

/// Installs the packages of the demo and of the README's examples, builds the programs and returns
/// their directory.
fn build(mode: Mode) -> Result<PathBuf> {
    match mode {
        Mode::Isolated => host::prepare(&[EXAMPLES, IMAGES])?,
        Mode::Rootless | Mode::RootlessAsNobody => {
            host::prepare_with_optional(&[packages::WEB_SERVER, CURL, PYTHON])?;
        }
    }
    cargo::build_programs(Cache::Disabled)?;
    cargo::binaries()
}

/// Returns the directory with the packages of Buildah, if this machine can get them.
fn build_packages(options: &Options, preflight: &mut Preflight) -> Result<Option<PathBuf>> {
    if let Some(directory) = &options.build_packages {
        return Ok(Some(std::path::absolute(directory)?));
    }

    // The agent has checksums only for the packages of this architecture.
    let downloads = options.binaries.is_none()
        && cfg!(target_arch = "x86_64")
        && preflight.allows(FROM_SOURCE.title, Requirement::Conda);
    downloads.then(source::download_packages).transpose()
}

fn run_scenarios(cluster: &mut Cluster, scenarios: &[Scenario]) -> Result<()> {
    println!(
        "starting a master, an agent and the app scheduler, data in {}",
        cluster.directory().display()
    );
    cluster.start_all()?;

    let mut results = Vec::new();
    for Scenario { title, run, .. } in scenarios {
        println!("… {title}");
        let start = Instant::now();
        let outcome = run(cluster);
        let seconds = start.elapsed().as_secs_f64();
        results.push(ScenarioResult { title, outcome, seconds });
        // After Ctrl-C, return before the table is printed, so that the interrupted scenario is not
        // shown as failed.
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
