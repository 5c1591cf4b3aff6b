//! Runs child commands. `cargo` gets the same environment as when it is run from a shell.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::{host, prebuilt, rocksdb};

/// The repository's root.
pub fn root() -> &'static Path {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.parent().unwrap_or(manifest)
}

/// Builds a `cargo` command that runs in the repository's root.
pub fn command<'a>(arguments: impl IntoIterator<Item = &'a str>) -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = in_workspace(cargo);
    command.args(arguments);
    command
}

/// Builds a command for cargo, or for a program that calls cargo.
pub fn in_workspace(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root());

    let mut path = vec![host::search_path()];
    let node = prebuilt::node_directory().join("bin");
    if node.exists() {
        path.insert(0, node.into_os_string());
    }
    command.env("PATH", path.join(OsStr::new(":")));

    // Remove two kinds of variables that the outer `cargo run` has set. The first kind describes
    // the xtask crate. Some build scripts, such as ring's, read these variables. A plain
    // `cargo build` does not set them, so alternating between it and xtask would rerun those
    // scripts. The second kind points to the prebuilt RocksDB, which may have been replaced since
    // cargo read `.cargo/config.toml`.
    for (name, value) in std::env::vars_os() {
        let name_is = |test: fn(&str) -> bool| name.to_str().is_some_and(test);
        let is_library =
            name_is(|name| name.starts_with("ROCKSDB_")) && prebuilt::is_library(Path::new(&value));
        if is_library || name_is(is_crate_variable) {
            command.env_remove(name);
        }
    }
    command
}

/// Use of rustc's incremental cache. Both kinds of build reuse each other's results.
#[derive(Clone, Copy, PartialEq)]
pub enum Cache {
    /// Writes the cache, so that the build after the next edit is fast.
    Incremental,
    /// Writes no cache, so that this build is fast.
    Disabled,
}

/// Builds `mezzo`, `mezzo-backup`, `mezzo-build` and `mezzo-launcher`.
///
/// # Errors
/// When the build fails.
pub fn build_programs(cache: Cache) -> Result<()> {
    let packages = [
        "--package=mezzo",
        "--package=mezzo-agent-backup",
        "--package=mezzo-agent-build",
        "--package=mezzo-agent-launcher",
    ];
    build(&[&["build"], &packages[..]].concat(), cache)
}

/// Builds all programs, examples and tests.
///
/// # Errors
/// When the build fails.
pub fn build_all(cache: Cache) -> Result<()> {
    // `--all-targets` would also compile the targets with `test = false` a second time, as
    // benchmarks.
    let targets = ["--lib", "--bins", "--examples", "--tests"];
    build(&[&["build", "--profile=test", "--workspace"], &targets[..]].concat(), cache)
}

/// Runs a `cargo` command that compiles, with the versions of the lock file.
///
/// # Errors
/// When the build fails.
pub fn build(arguments: &[&str], cache: Cache) -> Result<()> {
    let mut build = command(arguments.iter().copied());
    build.arg("--locked");
    if cache == Cache::Disabled && std::env::var_os("RUSTC_WRAPPER").is_none() {
        build.env("RUSTC_WRAPPER", root().join("xtask/rustc-without-cache"));
    }
    compile(build)
}

/// Runs a `cargo` command that may compile RocksDB, and shows the progress of that compilation.
///
/// # Errors
/// As [`run`].
pub fn compile(command: Command) -> Result<()> {
    rocksdb::with_progress(&target()?, || run(command))
}

/// Returns a [`command`] that compiles RocksDB into the programs, as in the Debian package.
pub fn release_command<'a>(arguments: impl IntoIterator<Item = &'a str>) -> Command {
    let mut command = command(arguments);
    command.env("ROCKSDB_COMPILE", "1");
    command
}

/// Returns the name of a profile's directory below the target directory.
pub fn profile_directory(profile: &str) -> &str {
    if profile == "dev" { "debug" } else { profile }
}

/// A crate as a build compiles it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Crate {
    /// Name and version, such as `tokio v1.0.0`.
    pub name: String,
    /// Enabled features, separated by commas.
    pub features: String,
}

/// Returns the packages of `selection` and their dependencies of the kinds `edges`.
///
/// # Errors
/// When `cargo tree` fails.
pub fn tree(selection: &[&str], edges: &str) -> Result<BTreeSet<Crate>> {
    let mut tree =
        command(["tree", "--locked", "--prefix=none", "--format={f} {p}", "--edges", edges]);
    tree.args(selection);
    let mut crates = BTreeSet::new();
    for line in read(tree)?.lines() {
        if let [features, name, version, ..] = Vec::from_iter(line.split(' '))[..] {
            crates
                .insert(Crate { name: format!("{name} {version}"), features: features.to_owned() });
        }
    }
    Ok(crates)
}

/// Returns whether `cargo run` sets this variable to describe the crate.
fn is_crate_variable(name: &str) -> bool {
    let is_package_variable =
        ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|part| name.starts_with(part));
    is_package_variable || matches!(name, "CARGO_CRATE_NAME" | "CARGO_BIN_NAME" | "OUT_DIR")
}

/// Prints and runs a command, with inherited output.
///
/// # Errors
/// When the command cannot be started or does not succeed; the message names it.
pub fn run(mut command: Command) -> Result<()> {
    let command_line = format_command(&command);
    println!("$ {command_line}");
    let status = command.status().with_context(|| format!("cannot start `{command_line}`"))?;
    if !status.success() {
        bail!("`{command_line}` ended with {status}");
    }
    Ok(())
}

/// Runs a command and returns its stdout.
///
/// # Errors
/// When the command cannot be started, exits with an error, or prints invalid UTF-8.
pub fn read(mut command: Command) -> Result<String> {
    let command_line = format_command(&command);
    let output = command.output().with_context(|| format!("cannot start `{command_line}`"))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("`{command_line}` ended with {}: {}", output.status, stderr.trim());
    }
    String::from_utf8(output.stdout)
        .with_context(|| format!("`{command_line}` printed invalid UTF-8"))
}

/// Returns the directory of development binaries, which is the directory of this executable.
///
/// # Errors
/// When the path of this executable is unknown.
pub fn binaries() -> Result<PathBuf> {
    let executable = std::env::current_exe().context("cannot find the path of this executable")?;
    executable
        .parent()
        .map(Path::to_path_buf)
        .context("cannot find the directory that contains this executable")
}

/// Cargo's target directory, which `CARGO_TARGET_DIR` may have moved.
///
/// # Errors
/// As [`binaries`].
pub fn target() -> Result<PathBuf> {
    let binaries_dir = binaries()?;
    Ok(binaries_dir
        .parent()
        .context("this executable is not in a cargo target directory")?
        .to_owned())
}

/// Formats a command line for messages, with `…` for multi-line arguments and for a long list of
/// packages.
pub fn format_command(command: &Command) -> String {
    const PACKAGES_MAX: usize = 3;
    let is_package = |argument: &OsStr| argument.to_string_lossy().starts_with("--package=");
    let has_many_packages =
        command.get_args().filter(|argument| is_package(argument)).count() > PACKAGES_MAX;

    let program = Path::new(command.get_program()).file_name().unwrap_or(command.get_program());
    let mut command_line = program.to_string_lossy().into_owned();
    for argument in command.get_args() {
        if has_many_packages && is_package(argument) {
            if !command_line.ends_with("--package=…") {
                command_line.push_str(" --package=…");
            }
            continue;
        }
        command_line.push(' ');
        let argument = argument.to_string_lossy();
        command_line.push_str(if argument.contains('\n') { "…" } else { &argument });
    }
    command_line
}
