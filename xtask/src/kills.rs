//! `cargo xtask kills`: builds the daemons and runs the crash test. The build includes fault
//! points: named places in the code at which a test can crash or delay a daemon.

use anyhow::Result;

use crate::cargo::{self, Cache};
use crate::{chaos, host};

/// Packages to build for `--release`. Including `mezzo-tests-kills` turns on the cargo feature that
/// compiles the fault points into the daemons.
const RELEASE_PACKAGES: &[&str] = &["mezzo-tests-kills", "mezzo", "mezzo-agent-launcher"];

/// Number of kills of `cargo xtask kills` and of the suite `kills`.
pub const DEFAULT_COUNT: u32 = 1000;

/// Flags of `cargo xtask kills`.
#[derive(Debug, Default, clap::Args)]
pub struct Options {
    #[command(flatten)]
    pub chaos: chaos::Options,
    /// Number of processes to kill
    #[arg(long, default_value_t = DEFAULT_COUNT)]
    pub kills: u32,
    /// Test the optimised binaries instead of the development build
    #[arg(long)]
    pub release: bool,
}

/// # Errors
/// When building fails, or the harness finds a violation.
pub fn run(options: &Options) -> Result<()> {
    host::prepare_to_test(&[])?;

    // Both builds include `mezzo-tests-kills`, which turns on the cargo feature for fault points in
    // the daemons.
    let binaries = if options.release {
        let mut build = cargo::release_command(["build", "--locked", "--release"]);
        build.args(RELEASE_PACKAGES.iter().flat_map(|package| ["--package", package]));
        cargo::compile(build)?;
        cargo::target()?.join("release")
    } else {
        cargo::build_all(Cache::Incremental)?;
        cargo::binaries()?
    };

    options.chaos.run(&binaries.join("mezzo-kills"), "--kills", Some(options.kills))
}
