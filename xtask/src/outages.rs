//! `cargo xtask outages`: builds the workspace and injects faults into a cluster of three masters.

use anyhow::Result;

use crate::cargo::{self, Cache};
use crate::{chaos, host};

/// Flags of `cargo xtask outages`.
#[derive(Debug, Default, clap::Args)]
pub struct Options {
    #[command(flatten)]
    pub chaos: chaos::Options,
    /// Number of outages [default: 44; the first 17 cover every kind]
    #[arg(long)]
    pub count: Option<u32>,
}

/// # Errors
/// When building fails, or the harness finds a violation.
pub fn run(options: &Options) -> Result<()> {
    host::prepare_to_test(&[])?;
    cargo::build_all(Cache::Incremental)?;
    options.chaos.run(&cargo::binaries()?.join("mezzo-outages"), "--count", options.count)
}
