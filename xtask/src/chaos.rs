//! Flags shared by the chaos tests, `cargo xtask kills` and `cargo xtask outages`.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::cargo;

/// Time after which a run counts as hung: `BASE_LIMIT_S`, plus `LIMIT_PER_FAULT_S` for each fault.
const BASE_LIMIT_S: u64 = 20 * 60;
const LIMIT_PER_FAULT_S: u64 = 10;

/// Flags shared by `cargo xtask kills` and `cargo xtask outages`, which pass them on to their test
/// programs.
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
    /// Runs `program`, whose flag `count_flag` sets the number of faults.
    ///
    /// # Errors
    /// When `program` cannot be started, hangs (exit status 124), or finds a violation.
    pub fn run(&self, program: &Path, count_flag: &str, count: Option<u32>) -> Result<()> {
        let limit_s = BASE_LIMIT_S + LIMIT_PER_FAULT_S * u64::from(count.unwrap_or(0));
        let mut command = std::process::Command::new("timeout");
        command.args(["--foreground", &limit_s.to_string()]).arg(program);

        command.args(count.map(|count| format!("{count_flag}={count}")));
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
