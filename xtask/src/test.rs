//! `cargo xtask test`: runs the default tests, which need only Debian's packages and crates, or named suites.
//!
//! - `selection`: leaves out the default tests that cannot run on this machine.
//! - `suite`: the named suites.

mod selection;
mod suite;

use anyhow::Result;
use clap::ValueEnum;

use self::selection::Selection;
use self::suite::Suite;
use crate::cargo::{self, Cache};
use crate::prebuilt;
use crate::preflight::Preflight;
use crate::steps::Steps;

/// Flags of `cargo xtask test`.
#[derive(clap::Args)]
pub struct Options {
    /// Run only the tests whose names contain one of these texts, and compile incrementally
    #[arg(value_name = "FILTER")]
    filters: Vec<String>,
    /// Also run all named suites
    #[arg(long, conflicts_with_all = ["filters", "suites"])]
    full: bool,
    /// Run this suite instead of the default tests; can be repeated
    #[arg(long = "suite", value_name = "NAME")]
    suites: Vec<Suite>,
    /// Install the tools and compile the tests, but do not run them
    #[arg(long)]
    no_run: bool,
}

/// Runs the tests that `options` select. Continues after a failed test, so that a single run reports all failures.
///
/// # Errors
/// When a step fails, or tests are left out in CI.
pub fn run(options: &Options) -> Result<()> {
    let Options { filters, full, suites, no_run } = options;
    let mut preflight = Preflight::default();
    let selection = suites.is_empty().then(|| Selection::for_this_machine(&mut preflight));
    preflight.announce()?;

    let mut steps = Steps::default();
    let mut suites = if *full { Suite::value_variants() } else { suites }.to_vec();
    suites
        .retain(|suite| steps.run(&format!("prepare {}", suite.name()), || suite.prepare(filters)));
    let needs_build = selection.is_some() || suites.iter().any(|suite| suite.needs_build());
    if needs_build {
        let cache = if filters.is_empty() { Cache::Disabled } else { Cache::Incremental };
        let is_built = steps.run("install", || install(selection.as_ref()))
            && steps.run("build", || cargo::build_all(cache));
        if !is_built {
            return steps.finish();
        }
    }
    if *no_run {
        return steps.finish();
    }

    if let Some(selection) = &selection {
        steps.run("tests", || selection.run(filters));
        if filters.is_empty() {
            steps.run("doctests", run_doctests);
        }
    }
    for suite in suites {
        steps.run(&suite.name(), || suite.run(filters));
    }
    let outcome = steps.finish();
    preflight.print();
    outcome
}

/// Installs nextest, and the packages of the default tests if they are selected.
fn install(selection: Option<&Selection>) -> Result<()> {
    if let Some(selection) = selection {
        selection.install_packages()?;
    }
    prebuilt::NEXTEST.install().map(drop)
}

/// Runs the examples in doc comments, which nextest cannot run.
fn run_doctests() -> Result<()> {
    let arguments = ["test", "--workspace", "--locked", "--doc", "--no-fail-fast", "--quiet"];
    cargo::run(cargo::command(arguments))
}
