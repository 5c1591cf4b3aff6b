//! Prebuilt packages from conda-forge: nextest, mdBook, linters, Node.js, Rust's sources, and
//! RocksDB as a shared library for development builds.
//!
//! Programs load RocksDB by its absolute path. Setting `LD_LIBRARY_PATH` would also work, but every
//! task that an agent starts would inherit that variable.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use nix::unistd::geteuid;

use crate::{cargo, host};

/// Package managers that install from conda-forge, by preference. All of them take the same
/// arguments.
const MANAGERS: [&str; 3] = ["micromamba", "mamba", "conda"];
/// The crate whose version ends in the RocksDB version, as in `0.19.0+11.8.1`.
const CRATE: &str = "librocksdb-sys";
/// Directory of the prebuilt RocksDB if other users cannot reach `target`.
const SHARED_LIBRARIES: &str = "/var/cache/mezzo-build";
/// The major version of Node.js that `web/package.json` requires.
const OLDEST_NODE: u32 = 26;
/// The versions are fixed, so that a new lint cannot fail an unchanged commit.
const SCRIPT_LINTERS: [&str; 2] = ["actionlint=1.7.12", "shellcheck=0.11.0"];
/// The Python that runs the linters from PyPI.
const PYTHON: &str = "python=3.15";

pub const NEXTEST: Tool =
    Tool { name: "cargo-nextest", version: "0.9.132", features: "default-no-update" };
pub const MDBOOK: Tool = Tool { name: "mdbook", version: "0.5.2", features: "search" };
pub const RUFF: PythonTool = PythonTool { name: "ruff", version: "0.17.9" };
pub const MYPY: PythonTool = PythonTool { name: "mypy", version: "2.5.0" };

/// Installs a prebuilt RocksDB if it is missing, and returns its directory, which contains `lib`
/// and `include`. Returns `None` if no conda package manager is available or the installation
/// fails. RocksDB must then be compiled from source.
///
/// # Errors
/// When `Cargo.lock` cannot be read.
pub fn rocksdb() -> Result<Option<PathBuf>> {
    let lock = std::fs::read_to_string(cargo::root().join("Cargo.lock"));
    let lock = lock.context("cannot read Cargo.lock")?;
    let version = library_version(&lock).with_context(|| {
        format!("cannot find the RocksDB version in the entry of {CRATE} in Cargo.lock")
    })?;

    let name = format!("rocksdb-{version}");
    let directory = library_parent().join(&name);
    // Another path would make Cargo compile most crates again when a user takes over root's build.
    for installed in [directory.clone(), Path::new(SHARED_LIBRARIES).join(&name)] {
        if installed.exists() {
            return Ok(Some(installed));
        }
    }

    let Some(manager) = manager() else {
        return Ok(None);
    };
    match install_rocksdb(manager, version, &directory) {
        Ok(()) => Ok(Some(directory)),
        Err(error) => {
            eprintln!("warning: cannot install RocksDB {version} with {manager}: {error:#}");
            eprintln!("RocksDB is compiled instead, which takes several minutes.");
            Ok(None)
        }
    }
}

/// Returns whether `path` belongs to a prebuilt library.
pub fn is_library(path: &Path) -> bool {
    path.starts_with(cargo::root().join("target")) || path.starts_with(SHARED_LIBRARIES)
}

/// Returns the directory into which RocksDB is installed. Root's tests and demo also start Mezzo as
/// other users, who cannot load a library below a private directory such as `/root`.
fn library_parent() -> PathBuf {
    let is_private = |path: &Path| path.metadata().is_ok_and(|entry| entry.mode() & 0o001 == 0);
    if geteuid().is_root() && cargo::root().ancestors().any(is_private) {
        return SHARED_LIBRARIES.into();
    }
    cargo::root().join("target")
}

/// A program whose crate and conda-forge package have the program's name.
pub struct Tool {
    name: &'static str,
    version: &'static str,
    /// Cargo features to enable if the program has to be compiled.
    features: &'static str,
}

impl Tool {
    /// Installs the program in the target directory if it is missing there, and returns its path.
    /// Compiles the program if conda-forge is not available.
    ///
    /// # Errors
    /// When the program can be neither installed nor compiled.
    pub fn install(&self) -> Result<PathBuf> {
        let Tool { name, version, features } = *self;
        let target = cargo::target()?;
        let directory = target.join(format!("{name}-{version}"));
        if !directory.exists() {
            let staging = tempfile::Builder::new().prefix(name).tempdir_in(target)?;
            let staged = staging.path().join("installed");
            let installed = require_manager().and_then(|manager| {
                create_environment(manager, &staged, &[&format!("{name}={version}")])
            });
            if let Err(error) = installed {
                println!("Compiling {name} once, because it cannot be downloaded: {error:#}");
                let mut install = cargo::command(["install", name, "--locked", "--debug"]);
                install.args(["--no-default-features", "--features", features]);
                install.args(["--version", version, "--root"]).arg(&staged);
                install.env("CARGO_PROFILE_DEV_DEBUG", "false").env("CARGO_INCREMENTAL", "0");
                cargo::run(install)?;
            }

            std::fs::rename(&staged, &directory)
                .with_context(|| format!("cannot move {name} out of its staging directory"))?;
        }
        Ok(directory.join("bin").join(name))
    }
}

/// Installs actionlint and ShellCheck if they are missing, and returns the directory of both
/// programs.
///
/// # Errors
/// When no conda package manager is available, or the installation fails.
pub fn script_linters() -> Result<PathBuf> {
    let directory = install_once(&SCRIPT_LINTERS.join("-").replace('=', "-"), |staged| {
        create_environment(require_manager()?, staged, &SCRIPT_LINTERS)
    })?;
    Ok(directory.join("bin"))
}

/// A program from PyPI, which has newer releases than conda-forge.
pub struct PythonTool {
    name: &'static str,
    version: &'static str,
}

impl PythonTool {
    /// Installs the program with its own Python if it is missing, and returns a command that runs
    /// the program.
    ///
    /// # Errors
    /// When no conda package manager is available, or the installation fails.
    pub fn command(&self) -> Result<Command> {
        let PythonTool { name, version } = *self;
        // The scripts in `bin` name the staging directory, so run the modules instead. `-I` hides
        // the user's own packages.
        let module = |directory: &Path, module| {
            let mut python = cargo::in_workspace(directory.join("bin/python"));
            python.args(["-I", "-m", module]);
            python
        };

        let directory = install_once(&format!("{name}-{version}"), |staged| {
            create_environment(require_manager()?, staged, &[PYTHON, "pip"])?;
            let mut pip = module(staged, "pip");
            pip.args(["install", "--quiet", "--no-compile", "--root-user-action=ignore"]);
            pip.arg(format!("{name}=={version}"));
            cargo::run(pip)
        })?;
        Ok(module(&directory, name))
    }
}

/// Returns the directory `name` in the target directory. If it is missing, `install` creates it at
/// a temporary path, so that an interrupted installation is never used.
fn install_once(name: &str, install: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let target = cargo::target()?;
    let directory = target.join(name);
    if !directory.exists() {
        let staging = tempfile::tempdir_in(target)?;
        let staged = staging.path().join("installed");
        install(&staged)?;
        std::fs::rename(&staged, &directory)
            .with_context(|| format!("cannot move {name} out of its staging directory"))?;
    }
    Ok(directory)
}

/// Returns the directory into which [`install_node`] installs. [`cargo::in_workspace`] puts its
/// programs on the `PATH`.
pub fn node_directory() -> PathBuf {
    cargo::root().join("target/nodejs")
}

/// Installs Node.js, unless a recent enough version is on the `PATH`.
///
/// # Errors
/// When no conda package manager is available, or the installation fails.
pub fn install_node() -> Result<()> {
    if node_version().is_some_and(|version| version >= OLDEST_NODE) {
        return Ok(());
    }
    let manager = manager().with_context(|| {
        format!("Node.js {OLDEST_NODE} or newer is missing; install Node.js or micromamba")
    })?;
    create_environment(manager, &node_directory(), &[&format!("nodejs={OLDEST_NODE}")])
}

/// Installs a copy of the current compiler with the standard library's sources below `parent`,
/// unless the copy exists. Returns the path of its `rustc`.
///
/// # Errors
/// When no conda package manager is available, or the installation fails.
pub fn rustc_with_sources(parent: &Path) -> Result<PathBuf> {
    let ask = |flag| {
        let mut rustc = cargo::in_workspace("rustc");
        rustc.arg(flag);
        cargo::read(rustc)
    };
    let version = ask("--version")?;
    let version = version.split(' ').nth(1).context("rustc printed no version")?;
    let directory = parent.join(format!("rust-{version}"));

    if !directory.exists() {
        std::fs::create_dir_all(parent)?;
        let staging = tempfile::tempdir_in(parent)?;
        let staged = staging.path().join("installed");
        let manager = manager().context("cannot download Rust's sources; install micromamba")?;
        create_environment(manager, &staged, &[&format!("rust-src={version}")])?;

        let mut copy = Command::new("cp");
        copy.current_dir(ask("--print=sysroot")?.trim());
        copy.args(["-RL", "--remove-destination", "bin", "lib"]).arg(&staged);
        cargo::run(copy)?;

        std::fs::rename(&staged, &directory)
            .context("cannot move rustc out of its staging directory")?;
    }
    Ok(directory.join("bin/rustc"))
}

fn node_version() -> Option<u32> {
    let output = cargo::in_workspace("node").arg("--version").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    text.strip_prefix('v')?.split('.').next()?.parse().ok()
}

/// Returns the name of the installed conda package manager.
///
/// # Errors
/// When no such program is installed.
pub fn require_manager() -> Result<&'static str> {
    manager().context("cannot find micromamba, mamba or conda on the PATH")
}

fn manager() -> Option<&'static str> {
    MANAGERS.into_iter().find(|manager| host::on_path(manager))
}

/// Installs packages from conda-forge into the new directory `prefix`.
fn create_environment(manager: &str, prefix: &Path, packages: &[&str]) -> Result<()> {
    let mut create = Command::new(manager);
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]);
    create.arg("--prefix").arg(prefix).args(packages);
    cargo::run(create)
}

fn install_rocksdb(manager: &str, version: &str, directory: &Path) -> Result<()> {
    // Install into a temporary directory and rename it at the end, so that an interrupted
    // installation is never used.
    let parent = library_parent();
    std::fs::create_dir_all(&parent)?;
    let staging = tempfile::Builder::new().prefix("rocksdb-").tempdir_in(parent)?;
    let staged = staging.path().join("installed");
    create_environment(manager, &staged, &[&format!("rocksdb={version}"), "patchelf"])?;

    // Set the library's soname to its absolute path, so that programs find it without
    // `LD_LIBRARY_PATH`. The linker copies the soname into programs, and the loader treats a name
    // that contains a slash as a path.
    let name = format!("lib/librocksdb.so.{version}");
    let library = staged.join(&name);
    let renamed = staged.join("lib/renamed");
    let mut patch = Command::new(staged.join("bin/patchelf"));
    patch.arg("--set-soname").arg(directory.join(&name));
    // Write a new file instead of patching in place: the library may be a hard link into the
    // package manager's cache.
    patch.arg("--output").arg(&renamed).arg(&library);
    cargo::run(patch)?;

    std::fs::rename(&renamed, &library).context("cannot replace the library")?;
    std::fs::rename(&staged, directory).context("cannot move RocksDB out of its staging directory")
}

/// Returns the RocksDB version that the bindings in `Cargo.lock` were made for.
fn library_version(lock: &str) -> Option<&str> {
    let (_, package) = lock.split_once(&format!("name = \"{CRATE}\"\n"))?;
    let version = package.lines().next()?.strip_prefix("version = \"")?.strip_suffix('"')?;
    Some(version.split_once('+')?.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_library_version_of_the_locked_crate() {
        let lock = std::fs::read_to_string(cargo::root().join("Cargo.lock"))
            .expect("the file should be readable");
        let version = library_version(&lock).expect("Cargo.lock should name the RocksDB version");
        assert_eq!(version.split('.').count(), 3, "{version}");
        assert_eq!(library_version("name = \"librocksdb-sys\"\nversion = \"1.2.3\"\n"), None);
    }
}
