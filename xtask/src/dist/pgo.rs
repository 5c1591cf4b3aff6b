//! Profile-guided optimisation: builds `mezzo` with counters, runs benchmarks on it, and builds the
//! release with their counts. Source: the rustc book, "Profile-guided Optimization".

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use crate::bench::BENCHES;
use crate::cargo::{self, Cache};
use crate::host;
use crate::packages::PGO;
use crate::preflight::Requirement;

/// The benchmarks that train router and master, each with and without TLS.
const TRAINING: [&str; 3] = ["router/nginx", "api/scale", "api/secured"];
const SIMULATED_AGENTS: &str = "mezzo-agent-simulated";

/// Builds the programs of a release in [`binaries`].
///
/// # Errors
/// When the benchmarks cannot run on this machine, or a step fails.
pub fn build() -> Result<()> {
    for requirement in [Requirement::Privileges, Requirement::Conda] {
        requirement.check().context("cannot run the benchmarks that --pgo needs")?;
    }
    host::prepare(&[PGO])?;
    cargo::run(super::command("rustup", &["component", "add", "llvm-tools"]))?;

    // With `--target`, build scripts and macros do not get the flags of `compile`.
    let arguments = ["build", "--locked", "--release", "--target=host-tuple"];

    let training = Training::new(cargo::target()?.join("pgo"))?;
    let mut instrumented = cargo::command(arguments);
    instrumented.arg("--bin=mezzo");
    compile(instrumented, &training.flags())?;

    let counts = training.run(&binaries()?.join("mezzo"))?;
    compile(cargo::release_command(arguments), &[format!("-Cprofile-use={}", counts.display())])
}

/// Returns the directory of the built programs.
///
/// # Errors
/// When rustc cannot be run.
pub fn binaries() -> Result<PathBuf> {
    let platform = cargo::read(super::command("rustc", &["--print=host-tuple"]))?;
    Ok(cargo::target()?.join(platform.trim()).join("release"))
}

/// Returns the toolchain's own `llvm-profdata`, because it reads only counts of its LLVM version.
fn profdata_program() -> Result<PathBuf> {
    let libraries = cargo::read(super::command("rustc", &["--print=target-libdir"]))?;
    Ok(Path::new(libraries.trim()).with_file_name("bin").join("llvm-profdata"))
}

fn compile(mut build: Command, flags: &[String]) -> Result<()> {
    // A program writes its value profiles only when it exits, and the benchmarks kill it.
    let flags = [flags, &["-Cllvm-args=-disable-vp".to_owned()]].concat();
    build.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    cargo::compile(build)
}

/// A run of the benchmarks on an instrumented `mezzo`.
struct Training {
    /// Holds the counts, and the programs, which find each other by their directory.
    directory: PathBuf,
}

impl Training {
    /// Empties `directory`, and fills it with the programs that make the load.
    fn new(directory: PathBuf) -> Result<Self> {
        if directory.exists() {
            std::fs::remove_dir_all(&directory)
                .with_context(|| format!("cannot remove {directory:?}"))?;
        }
        std::fs::create_dir(&directory).with_context(|| format!("cannot create {directory:?}"))?;
        let training = Self { directory };

        // Development builds suffice, and their own work adds nothing to the counts.
        let packages = ["--package", BENCHES, "--package", SIMULATED_AGENTS];
        cargo::build(&[&["build", "--profile=test"], &packages[..]].concat(), Cache::Disabled)?;
        for name in [BENCHES, SIMULATED_AGENTS] {
            training.install(&cargo::binaries()?.join(name), name)?;
        }
        Ok(training)
    }

    /// Returns rustc's flags for the instrumented program.
    fn flags(&self) -> [String; 4] {
        [
            // `%c` keeps the counters in a mapped file, so that they survive SIGKILL.
            format!("-Cprofile-generate={}%c", self.raw_counts().display()),
            "-Cllvm-args=-runtime-counter-relocation".to_owned(),
            // Link-time optimisation is slow, and does not change the counters. Switching it off
            // in the Cargo profile would change the symbols by which the next build finds them.
            "-Clto=off".to_owned(),
            "-Clinker-plugin-lto=no".to_owned(),
        ]
    }

    /// Runs the benchmarks on the program `mezzo`, and returns the file with the merged counts.
    fn run(&self, mezzo: &Path) -> Result<PathBuf> {
        self.install(mezzo, "mezzo")?;
        let mut benches = cargo::in_workspace(self.directory.join(BENCHES));
        benches.arg("--quick").args(TRAINING).stdout(Stdio::null());
        cargo::run(benches)?;

        // Without `--sparse`, code that did not run, such as the agent, would be compiled as cold.
        let counts = self.directory.join("mezzo.profdata");
        let mut merge = cargo::in_workspace(profdata_program()?);
        merge.args(["merge", "--sparse", "--output"]).arg(&counts).arg(self.raw_counts());
        cargo::run(merge)?;
        Ok(counts)
    }

    fn install(&self, program: &Path, name: &str) -> Result<()> {
        let path = self.directory.join(name);
        std::fs::copy(program, &path)
            .with_context(|| format!("cannot copy {program:?} to {path:?}"))?;
        Ok(())
    }

    fn raw_counts(&self) -> PathBuf {
        self.directory.join("raw")
    }
}
