//! `cargo xtask …`: the project's own commands.
//!
//! - `preflight`: checks what this machine can run.
//! - `host`, `packages`, `apt`: install missing Debian packages.
//! - `environment`: sets the variables of all builds, including a plain `cargo build`.
//! - `prebuilt`: installs RocksDB, nextest, mdBook and Node.js from conda-forge.
//! - `provenance`: the commit, time and kernel of a recorded result.
//! - `cargo`: runs child commands.
//! - `metadata`: lists the workspace's packages and targets.
//! - `scope`: builds only the selected tests.
//! - `rocksdb`: shows the progress of compiling RocksDB.
//! - `architecture`, `cross`: name the architectures, and compile for arm64.
//! - `ebpf`: builds and checks the eBPF object.
//! - `web`, `screenshots`: build, check and photograph the web interface.
//! - `digest`: hashes the sources of committed build results.
//! - `dependency_rules`: checks the dependencies between crates (`cargo xtask law`).
//! - `style`: checks the width of comments, paragraphs and plain statements.
//! - `languages`: runs the linters of the languages other than Rust.
//! - `verify`: runs the static checks.
//! - `test`: runs the tests and the named suites.
//! - `fresh`: runs the commands of the README on a minimal Debian.
//! - `upgrade`: builds earlier releases, and tests the upgrade from them.
//! - `nextest`: runs the test programs.
//! - `vm`: runs tests on Debian's stock kernel, also for arm64.
//! - `demo`: demonstrates a single-machine cluster.
//! - `docs`: builds and checks the documentation site.
//! - `sim`: runs the simulation.
//! - `kills`, `outages`: run the chaos tests; `chaos` has their shared flags.
//! - `dist`: builds the files of a release.
//! - `bench`: runs the benchmarks and generates their page.

mod apt;
mod architecture;
mod bench;
mod cargo;
mod chaos;
mod client;
mod cross;
mod demo;
mod dependency_rules;
mod digest;
mod dist;
mod docs;
mod ebpf;
mod environment;
mod fresh;
mod host;
mod kills;
mod languages;
mod metadata;
mod nextest;
mod outages;
mod packages;
mod prebuilt;
mod preflight;
mod provenance;
mod registry;
mod rocksdb;
mod scope;
mod screenshots;
mod sim;
mod sources;
mod steps;
mod style;
mod test;
mod upgrade;
mod verify;
mod vm;
mod web;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use self::architecture::Architecture;

#[derive(Parser)]
#[command(bin_name = "cargo xtask", about = "Development commands for Mezzo")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start a master and an agent, run sample tasks, and clean up
    Demo(demo::Options),
    /// Run the unit tests, simulations and end-to-end tests, or named suites
    Test(test::Options),
    /// Run tests or a command in a virtual machine with Debian's kernel and cgroup v2
    /// (docs/develop/testing.md)
    Vm {
        /// Architecture of the machine that runs the command
        #[arg(long, default_value = "amd64", requires = "command")]
        arch: Architecture,
        /// Command to run in the current directory instead of the test suite
        #[arg(last = true, value_name = "COMMAND")]
        command: Vec<String>,
    },
    /// Check formatting, lints, dependency rules and rustdoc without changing files
    Verify,
    /// Format the code and apply automatic lint fixes
    Fix,
    /// Check the dependency rules between crates
    Law,
    /// Check the width of comments, paragraphs and plain statements
    Style,
    /// Lint the workflows, and new files in Python, shell, Go and TypeScript
    Languages,
    /// Run the deterministic simulation (docs/develop/testing.md)
    Sim {
        /// 1: the cores of masters and agents; 2: groups of masters with their replicated log; 3:
        /// the app scheduler with quotas; 4: gangs; 5: backups, moves, imports and choices
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=5))]
        tier: u64,
        /// First seed to run
        #[arg(long, default_value_t = 0)]
        seed: u64,
        /// Number of consecutive seeds to run
        #[arg(long, default_value_t = 1)]
        count: u64,
        /// Number of faults in each run
        #[arg(long)]
        steps: Option<u64>,
        /// Print the full trace of the run
        #[arg(long, conflicts_with = "count")]
        trace: bool,
    },
    /// Repeatedly kill the processes of a cluster under load (needs root;
    /// docs/develop/testing.md)
    Kills(kills::Options),
    /// Inject process, network and disk faults into three masters under load (needs root;
    /// docs/develop/testing.md)
    Outages(outages::Options),
    /// Build the eBPF object that ordinary builds embed
    BuildEbpf {
        /// Compare with the committed object instead of replacing it
        #[arg(long)]
        check: bool,
    },
    /// Build the files of the web interface that ordinary builds embed
    BuildWeb,
    /// Take screenshots of the web interface on a cluster with sample apps (needs root)
    Screenshots(screenshots::Options),
    /// Build the documentation site, check its links and run its tutorial
    Docs(docs::Options),
    /// Build the Debian package, the tar archive and the client for Windows
    /// (docs/develop/release.md)
    Dist(dist::Options),
    /// Run benchmarks, and store their results
    Bench(bench::Options),
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().command {
        Command::Demo(options) => demo::run(&options),
        Command::Test(options) => test::run(&options),
        Command::Vm { arch, command } => match vm::run(arch, &command) {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        Command::Verify => verify::run(),
        Command::Fix => verify::fix(),
        Command::Law => dependency_rules::run(),
        Command::Style => style::run(),
        Command::Languages => languages::run(),
        Command::Sim { tier, seed, count, steps, trace } => {
            sim::run(tier, seed, count, steps, trace)
        }
        Command::Kills(options) => kills::run(&options),
        Command::Outages(options) => outages::run(&options),
        Command::BuildEbpf { check: false } => ebpf::build(),
        Command::BuildEbpf { check: true } => ebpf::check(&mut nextest::Report::default()),
        Command::BuildWeb => web::build(),
        Command::Screenshots(options) => screenshots::run(&options),
        Command::Docs(options) => docs::run(&options),
        Command::Dist(options) => dist::run(&options),
        Command::Bench(options) => bench::run(&options),
    };

    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
