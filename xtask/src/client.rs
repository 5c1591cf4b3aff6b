//! The suite `client`: builds the client for Windows, runs it under Wine, and checks that it
//! compiles for macOS. `verify` checks only that the client compiles for this machine.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::cargo;

pub const WINDOWS: &str = "x86_64-pc-windows-gnu";
pub const MACOS: &str = "aarch64-apple-darwin";
/// Cargo's arguments that select the client.
pub const SELECTION: [&str; 3] = ["--package", "mezzo", "--no-default-features"];

/// The key `links` in the manifest of ring. It changes with each release.
const RING_LINKS: &str = "ring_core_0_17_14_";

/// Builds `mezzo.exe`, and returns its path.
///
/// # Errors
/// When a tool cannot be installed, or the build fails.
pub fn build_windows(profile: &str) -> Result<PathBuf> {
    let mut build = cross_command("build", WINDOWS)?;
    build.args(["--profile", profile]);
    cargo::run(build)?;
    Ok(target_directory()?.join(WINDOWS).join(cargo::profile_directory(profile)).join("mezzo.exe"))
}

/// Runs `cargo check` for this machine. A build of the workspace cannot replace this check, because
/// it enables the feature `daemons`. Another target would share no checked dependency with clippy.
///
/// # Errors
/// When the check fails.
pub fn check_host() -> Result<()> {
    let mut check = cargo::command(["check", "--locked"]);
    check.args(SELECTION);
    cargo::run(check)
}

/// Runs `cargo check` for macOS. Linking would need Apple's SDK.
///
/// # Errors
/// When the toolchain cannot be installed, or the check fails.
pub fn check_macos() -> Result<()> {
    let mut check = cross_command("check", MACOS)?;
    // Skip the build script of ring, whose C code includes Apple's headers.
    check.args(["--config", &format!("target.{MACOS}.{RING_LINKS}.rustc-link-lib=[]")]);
    cargo::run(check)
}

fn target_directory() -> Result<PathBuf> {
    Ok(cargo::target()?.join("client"))
}

fn cross_command(subcommand: &str, target: &str) -> Result<Command> {
    let mut rustup = cargo::in_workspace("rustup");
    rustup.args(["target", "add", target]);
    cargo::run(rustup)?;

    let mut command = cargo::command([subcommand, "--target", target, "--locked"]);
    command.args(SELECTION).arg("--target-dir").arg(target_directory()?);
    Ok(command)
}
