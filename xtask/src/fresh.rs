//! The suite `fresh`: runs both commands of the README on a minimal Debian 12 that has only their
//! prerequisites.
//!
//! The root file system is in `target/fresh`. After a failure or an interruption, the next run
//! updates the clone in it and resumes at the step that did not pass. After a success, the next run
//! starts from nothing.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo;
use crate::steps::Steps;

/// Path of the clone in the root file system. `fresh/step.sh` has the same path.
const CLONE: &str = "home/user/mezzo";
const CREATE: &str = "create";
/// The steps in their order. `fresh/step.sh` defines those after [`CREATE`].
const STEPS: [&str; 9] = [
    CREATE,
    "refusals",
    "demo",
    "examples",
    "test",
    "demo-as-user",
    "test-as-user",
    "demo-in-container",
    LAST_STEP,
];
const LAST_STEP: &str = "test-in-container";

/// Runs the steps that have not passed yet, and stops at the first failure.
///
/// # Errors
/// When a step fails.
pub fn run() -> Result<()> {
    let directory = cargo::target()?.join("fresh");
    let lock =
        File::create(directory.with_extension("lock")).context("cannot create fresh.lock")?;
    lock.try_lock().context("the suite fresh is already running; wait for its end")?;

    let marker = |step: &str| directory.join(format!("{step}.passed"));
    let can_resume = marker(CREATE).exists() && !marker(LAST_STEP).exists();
    if directory.exists() && !can_resume {
        // The scripts mount only in their own mount namespaces, so nothing of the host is below
        // this directory.
        std::fs::remove_dir_all(&directory)
            .with_context(|| format!("cannot remove {}", directory.display()))?;
    }

    let mut steps = Steps::default();
    for step in STEPS {
        if let Ok(commit) = std::fs::read_to_string(marker(step)) {
            println!("{step} has passed in an earlier run, on commit {}", commit.trim());
            continue;
        }

        let has_passed = steps.run(step, || {
            let mut describe = cargo::in_workspace("git");
            describe.args(["rev-parse", "--short", "HEAD"]);
            let commit = cargo::read(describe)?;
            run_step(step, &directory.join("root"))?;
            std::fs::write(marker(step), commit).context("cannot record that the step has passed")
        });
        if !has_passed {
            println!("Run the suite again to resume, or delete {} first.", directory.display());
            break;
        }
    }
    steps.finish()
}

fn run_step(step: &str, root: &Path) -> Result<()> {
    if step == CREATE {
        return cargo::run(script("xtask/src/fresh/create.sh", root));
    }
    cargo::run(script("xtask/clone.sh", &root.join(CLONE)))?;
    let mut enter = script("xtask/src/fresh/enter.sh", root);
    enter.arg(format!("/{CLONE}/xtask/src/fresh/step.sh")).arg(step);
    cargo::run(enter)
}

/// Builds a command that runs a script of the repository in a new mount namespace.
fn script(path: &str, directory: &Path) -> Command {
    let mut command = cargo::in_workspace("unshare");
    command.args(["--mount", path]).arg(directory);
    command
}
