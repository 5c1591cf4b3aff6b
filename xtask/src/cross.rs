//! Cross compilation for arm64 (`docs/develop/testing.md`).

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::architecture::Architecture;
use crate::{cargo, host, packages, prebuilt, rocksdb};

pub const TARGET: &str = "aarch64-unknown-linux-gnu";
/// The Debian packages of the libraries that the programs link.
const LIBRARIES: [&str; 4] = ["libelf-dev", "libseccomp-dev", "libstdc++6", "zlib1g-dev"];
/// A crate for which Cargo compiles nothing but the standard library. That library must serve
/// programs that unwind on a panic, and programs that abort.
const EMPTY_CRATE: &str = "
cargo-features = ['profile-rustflags']
package = { name = 'empty', edition = '2024' }
workspace = {}
profile.release.package.panic_abort.rustflags = ['-Cpanic=abort']
";

/// The compilers and libraries for arm64.
pub struct Toolchain {
    /// Cargo's target directory, which also contains the downloaded parts of the toolchain.
    directory: PathBuf,
    rustc: PathBuf,
}

impl Toolchain {
    /// Installs the missing parts of the toolchain.
    ///
    /// # Errors
    /// When a part can be neither downloaded nor compiled.
    pub fn prepare() -> Result<Self> {
        host::prepare(&[packages::CROSS_BUILD])?;
        let directory = cargo::target()?.join("arm64");
        let rustc = find_rustc(&directory).with_context(|| {
            format!(
                "cannot get Rust's standard library for arm64; run `rustup target add {TARGET}`"
            )
        })?;

        let toolchain = Self { directory, rustc };
        Architecture::Arm64.unpack(&LIBRARIES, &toolchain.libraries())?;
        Ok(toolchain)
    }

    /// Returns the root directory of Debian's libraries for arm64.
    pub fn libraries(&self) -> PathBuf {
        self.directory.join("libraries")
    }

    /// Builds the packages that the arguments `selection` name, or else the product. Returns the
    /// directory of the programs.
    ///
    /// # Errors
    /// When the build fails.
    pub fn build(&self, profile: &str, selection: &[&str]) -> Result<PathBuf> {
        // The prebuilt RocksDB is for this machine, so every profile compiles RocksDB.
        let mut build = cargo::release_command(["build", "--locked", "--profile", profile]);
        build.args(selection).args(["--target", TARGET, "--target-dir"]).arg(&self.directory);
        build.env("RUSTC", &self.rustc);
        // rustup's search path would lead a copy of rustc to the original's standard library.
        build.env_remove("LD_LIBRARY_PATH");
        build.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", "aarch64-linux-gnu-gcc");
        let sysroot = format!("-Clink-arg=--sysroot={}", self.libraries().display());
        build.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUSTFLAGS", sysroot);

        let output = self.directory.join(TARGET);
        rocksdb::with_progress(&output, || cargo::run(build))?;
        Ok(output.join(cargo::profile_directory(profile)))
    }

    /// Returns a command that runs a program for arm64 on this machine's kernel.
    pub fn emulate(&self, program: &Path) -> Command {
        let mut qemu = Command::new("qemu-aarch64");
        qemu.arg("-L").arg(self.libraries()).arg(program);
        qemu
    }
}

/// Returns a rustc that has the standard library for arm64. If rustup cannot add that library,
/// compiles it for a copy of rustc below `parent`.
fn find_rustc(parent: &Path) -> Result<PathBuf> {
    let installed = PathBuf::from("rustc");
    if standard_library(&installed)?.exists() {
        return Ok(installed);
    }
    // Only the first build asks rustup, because built crates fit no other standard library.
    if !parent.exists() && host::succeeds("rustup", &["target", "add", TARGET]) {
        return Ok(installed);
    }

    let copy = prebuilt::rustc_with_sources(parent)?;
    if !standard_library(&copy)?.exists() {
        compile_standard_library(&copy, parent)?;
    }
    Ok(copy)
}

/// Returns the directory in which `rustc` expects the standard library for arm64.
fn standard_library(rustc: &Path) -> Result<PathBuf> {
    let mut print = cargo::in_workspace(rustc);
    print.args(["--print=target-libdir", "--target", TARGET]).env_remove("LD_LIBRARY_PATH");
    Ok(cargo::read(print)?.trim().into())
}

/// Installs the standard library beside `rustc`. Building Mezzo itself with `-Zbuild-std` would not
/// be enough, because the build scripts of `mezzo-init` and `mezzo-helper` call rustc directly.
fn compile_standard_library(rustc: &Path, parent: &Path) -> Result<()> {
    let staging = tempfile::tempdir_in(parent)?;
    let staging = staging.path();
    fs::create_dir(staging.join("src"))?;
    fs::write(staging.join("src/lib.rs"), "")?;
    fs::write(staging.join("Cargo.toml"), EMPTY_CRATE)?;

    let mut build = cargo::command(["build", "--release", "-Zbuild-std=std,panic_abort"]);
    build.args(["--target", TARGET, "--target-dir=."]).current_dir(staging);
    build.env("RUSTC", rustc).env("RUSTC_BOOTSTRAP", "1").env_remove("LD_LIBRARY_PATH");
    // Link-time optimisation needs the bitcode.
    build.env("RUSTFLAGS", "-Cembed-bitcode=yes");
    cargo::run(build)?;

    let library = standard_library(rustc)?;
    fs::create_dir_all(library.parent().context("the standard library has no parent directory")?)?;
    fs::rename(staging.join(TARGET).join("release/deps"), library)
        .context("cannot move the standard library out of its staging directory")
}
