//! `cargo xtask sim`: builds the deterministic simulation and runs it for a range of seeds.

use std::process::Command;

use anyhow::Result;

use crate::cargo;

/// # Errors
/// When building fails, or a run breaks an invariant.
pub fn run(tier: u64, seed: u64, count: u64, steps: Option<u64>, trace: bool) -> Result<()> {
    // `--workspace` selects the same features as the tests, so that their build is reused.
    let arguments =
        ["build", "--quiet", "--profile=test", "--workspace", "--bin=mezzo-sim", "--locked"];
    cargo::run(cargo::command(arguments))?;

    let mut program = Command::new(cargo::binaries()?.join("mezzo-sim"));
    program
        .arg("--tier")
        .arg(tier.to_string())
        .arg("--seed")
        .arg(seed.to_string())
        .arg("--count")
        .arg(count.to_string());
    if let Some(steps) = steps {
        program.arg("--steps").arg(steps.to_string());
    }
    if trace {
        program.arg("--trace");
    }
    cargo::run(program)
}
