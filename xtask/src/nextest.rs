//! Runs tests with nextest, which gives each test its own process, kills tests that hang and lists
//! the failures.
//!
//! - `progress`: shows the progress of a run without a terminal.
//! - `report`: reads the results of a run.

mod progress;
mod report;

use std::ffi::OsStr;
use std::io::{self, IsTerminal};
use std::process::Command;

use anyhow::{Context, Result};

pub use self::report::Report;
use crate::scope::Scope;
use crate::{cargo, prebuilt};

/// Builds the command `cargo nextest SUBCOMMAND` for the tests of `scope`. Installs nextest if it
/// is missing.
///
/// # Errors
/// When nextest cannot be installed.
pub fn command(subcommand: &str, scope: &Scope) -> Result<Command> {
    let mut command = cargo::in_workspace(prebuilt::NEXTEST.install()?);
    command.args(["nextest", subcommand, "--locked"]).args(scope.arguments());
    Ok(command)
}

/// One call of `cargo nextest run`.
pub struct Run {
    command: Command,
    profile: String,
}

impl Run {
    /// Selects the tests of `scope` that belong to a `profile` of `.config/nextest.toml`.
    ///
    /// # Errors
    /// When nextest cannot be installed.
    pub fn new(profile: &str, scope: &Scope) -> Result<Run> {
        let mut command = command("run", scope)?;
        command.args(["--profile", profile]);
        // A result must not depend on luck. Only the suite `seeds` looks for new failures.
        if profile != "seeds" {
            command.env("PROPTEST_RNG_SEED", "1");
        }
        Ok(Run { command, profile: profile.to_owned() })
    }

    /// Selects only the tests of a [filterset](https://nexte.st/docs/filtersets).
    pub fn filterset(mut self, filterset: &str) -> Run {
        self.command.args(["--filterset", filterset]);
        self
    }

    /// Sets an environment variable for the tests.
    pub fn variable(mut self, name: &str, value: impl AsRef<OsStr>) -> Run {
        self.command.env(name, value);
        self
    }

    /// Runs the selected tests whose names contain one of the `filters`, if any are given, and adds
    /// their results to `report`.
    ///
    /// # Errors
    /// When a test fails, or no test is selected.
    pub fn execute(mut self, filters: &[String], report: &mut Report) -> Result<()> {
        let junit = cargo::root().join("target/nextest").join(&self.profile).join("junit.xml");
        if junit.exists() {
            std::fs::remove_file(&junit)
                .with_context(|| format!("cannot remove {}", junit.display()))?;
        }

        self.command.args(filters);
        let outcome = if io::stderr().is_terminal() {
            cargo::run(self.command)
        } else {
            progress::run(self.command)
        };

        // Without a report, nextest has failed before it ran a test.
        if junit.exists() || outcome.is_ok() {
            report.add_junit(&junit)?;
        }
        outcome
    }
}
