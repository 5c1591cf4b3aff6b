//! Programs that strike a cluster under load, called the same way: `cargo xtask kills` and `cargo xtask outages`.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::cargo;

/// What both are told.
#[derive(Debug, Default, clap::Args)]
pub struct Options {
    /// Of the schedule and the load [default: a fresh one, printed]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Print each strike
    #[arg(long)]
    pub verbose: bool,
    /// Keep logs, journal and witness after a failure, in this directory
    #[arg(long, value_name = "DIRECTORY")]
    pub keep: Option<PathBuf>,
}

impl Options {
    /// # Errors
    /// When `program` cannot be started, or a promise was broken.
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
