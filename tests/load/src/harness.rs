//! Command line and failure reporting for the programs that inject faults into a cluster under
//! load.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};

use crate::framework;
use crate::random::fresh_seed;

/// A running cluster with a workload, into which a test program injects faults.
pub trait Testbed: Sized {
    /// Starts the cluster and a load generated from `seed`.
    ///
    /// # Errors
    /// Fails if a process cannot be started.
    fn open(seed: u64) -> Result<Self>;

    /// Returns the last lines of all logs.
    fn logs(&self) -> String;

    /// Returns the files to save after a failure, each with a unique name for its copy: the logs,
    /// the framework's journal, and the witness file in which tasks record their start.
    fn files(&self) -> Vec<(PathBuf, String)>;
}

/// Command-line arguments common to all fault-injection programs.
#[derive(Debug, clap::Args)]
pub struct Harness {
    #[command(subcommand)]
    command: Option<Command>,

    /// Seed for the fault schedule and the load [default: random, printed at startup]
    #[arg(long)]
    seed: Option<u64>,

    /// Print each injected fault
    #[arg(long)]
    pub verbose: bool,

    /// Directory in which to save logs, journal and witness file after a failure
    #[arg(long, value_name = "DIRECTORY")]
    keep: Option<PathBuf>,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Run the load framework (internal)
    #[command(hide = true)]
    Framework(framework::Arguments),
}

impl Harness {
    /// Starts the cluster and calls `inject_faults`. On failure, prints the error and a command
    /// line that reproduces the run: `command` with this run's seed.
    pub fn run<T: Testbed>(
        self,
        command: &str,
        inject_faults: impl FnOnce(&mut T, u64) -> Result<()>,
    ) -> ExitCode {
        let outcome = match self.command {
            Some(Command::Framework(arguments)) => framework::run(arguments),
            None => {
                let seed = self.seed.unwrap_or_else(fresh_seed);
                let replay = format!("{command} --seed {seed}");
                println!("replay: {replay}");
                run_cluster(seed, self.keep.as_deref(), inject_faults)
                    .with_context(|| format!("replay: {replay}"))
            }
        };

        match outcome {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("error: {error:#}");
                ExitCode::FAILURE
            }
        }
    }
}

fn run_cluster<T: Testbed>(
    seed: u64,
    keep_dir: Option<&Path>,
    inject_faults: impl FnOnce(&mut T, u64) -> Result<()>,
) -> Result<()> {
    let mut testbed = T::open(seed)?;
    let outcome = inject_faults(&mut testbed, seed);
    if outcome.is_err() {
        eprintln!("logs:{}", testbed.logs());
        if let Some(keep_dir) = keep_dir {
            copy(testbed.files(), keep_dir)?;
        }
    }
    outcome
}

/// Copies the files to `target`, because the originals are removed with the cluster.
fn copy(files: Vec<(PathBuf, String)>, target: &Path) -> Result<()> {
    std::fs::create_dir_all(target).context("cannot create the --keep directory")?;
    for (file, name) in files.into_iter().filter(|(file, _)| file.exists()) {
        let copied = std::fs::copy(file, target.join(&name));
        copied.with_context(|| format!("cannot keep {name}"))?;
    }
    Ok(())
}
