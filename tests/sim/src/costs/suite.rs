//! Finds loops over all agents that neither allocate nor send, such as a scan in the allocator.
//!
//! Instructions have no budget, because their number depends on the processor and the C library.

use std::process::Command;
use std::{env, fs, thread};

use anyhow::{Context, Result, ensure};
use mezzo_tests_budgets::{AGENTS_FEW, AGENTS_MANY, Counts};

use super::cluster::Cluster;
use super::meter::COUNTED_FUNCTION;

/// Holds the number of agents in the copy of the test that runs under Valgrind.
const AGENTS_VARIABLE: &str = "MEZZO_TEST_COUNTED_AGENTS";

#[test]
fn instructions_do_not_grow_with_the_cluster() -> Result<()> {
    if let Ok(agents) = env::var(AGENTS_VARIABLE) {
        let mut cluster = Cluster::start(agents.parse()?)?;
        // The first run fills the caches. The second run starts the count again.
        launch_and_replace(&mut cluster)?;
        return launch_and_replace(&mut cluster);
    }

    Counts::check_growth(&count_instructions(AGENTS_FEW)?, &count_instructions(AGENTS_MANY)?)
}

#[inline(never)]
fn launch_and_replace(cluster: &mut Cluster) -> Result<()> {
    cluster.add_instance()?;
    cluster.fail_instance()?;
    Ok(())
}

/// Runs the current test under Valgrind.
fn count_instructions(agents: usize) -> Result<Counts> {
    let profile = tempfile::NamedTempFile::new()?;
    let output = Command::new("valgrind")
        .arg("--tool=callgrind")
        .arg(format!("--zero-before={}::launch_and_replace", module_path!()))
        .arg(format!("--toggle-collect={COUNTED_FUNCTION}"))
        .arg(format!("--callgrind-out-file={}", profile.path().display()))
        .arg(env::current_exe()?)
        .args(["--exact", thread::current().name().context("the test has no name")?])
        .env(AGENTS_VARIABLE, agents.to_string())
        .output()
        .context("cannot run valgrind")?;
    ensure!(output.status.success(), "the test failed under Valgrind: {output:?}");

    let profile = fs::read_to_string(profile.path())?;
    // The line `totals` also includes some instructions from before the reset.
    let total = profile.lines().find_map(|line| line.strip_prefix("summary: "));
    let instructions: u64 = total.context("Valgrind's profile has no summary")?.parse()?;
    ensure!(instructions > 0, "Valgrind saw no call of {COUNTED_FUNCTION}");

    println!("{instructions} instructions with {agents} agents");
    Ok(Counts::from_iter([("instructions", instructions)]))
}
