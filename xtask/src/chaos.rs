//! Flags shared by the chaos tests, `cargo xtask kills` and `cargo xtask outages`.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::cargo;

/// Flags shared by `cargo xtask kills` and `cargo xtask outages`, which pass them on to their test programs.
#[derive(Debug, Default, clap::Args)]
pub struct Options {
    /// Seed of the fault schedule and the workload [default: random, and printed]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Print each injected fault
    #[arg(long)]
    pub verbose: bool,
    /// Directory in which to keep logs, journal and witness file after a failure
    #[arg(long, value_name = "DIRECTORY")]
    pub keep: Option<PathBuf>,
}

impl Options {
    /// # Errors
    /// When `program` cannot be started, or the harness finds a violation.
    pub fn run(&self, program: &Path, arguments: &[String]) -> Result<()> {
        let mut command = std::process::Command::new(program);
        command.args(arguments);
        if let Some(seed) = self.seed {
            command.args(["--seed", &seed.to_string()]);
        }
        if self.verbose {
            command.arg("--verbose");
        }
        if let Some(keep) = &self.keep {
            command.arg("--keep").arg(keep);
        }
        cargo::run(command)
    }
}
