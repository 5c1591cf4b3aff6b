//! Runs tests with nextest, which gives each test its own process, kills tests that hang and lists the failures.

use std::process::Command;

use anyhow::Result;

use crate::{cargo, prebuilt};

/// Builds the command `cargo nextest SUBCOMMAND` for the whole workspace. Installs nextest if it is missing.
///
/// # Errors
/// When nextest cannot be installed.
pub fn command(subcommand: &str) -> Result<Command> {
    let mut command = cargo::in_workspace(prebuilt::NEXTEST.install()?);
    command.args(["nextest", subcommand, "--workspace", "--locked"]);
    Ok(command)
}

/// Runs the tests that `arguments` select and whose names contain one of the `filters`, if any are given.
///
/// # Errors
/// When a test fails, or no test is selected.
pub fn run(arguments: &[&str], filters: &[String]) -> Result<()> {
    let mut command = command("run")?;
    // A result must not depend on luck. Only `run_with_random_seeds` looks for new failures.
    command.args(arguments).args(filters).env("PROPTEST_RNG_SEED", "1");
    cargo::run(command)
}

/// Runs the suite `seeds`, in which property tests generate new cases.
///
/// # Errors
/// When a test fails.
pub fn run_with_random_seeds(filters: &[String]) -> Result<()> {
    let mut command = command("run")?;
    command.arg("--profile=seeds").args(filters);
    cargo::run(command)
}
