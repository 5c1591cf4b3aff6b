//! The programs in `examples/training`, with PyTorch and Ray on two agents.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{debian_image, eventually, installed};
use nix::sys::signal::{Signal, kill};
use nix::sys::stat::Mode;
use nix::unistd::{Pid, mkfifo};
use tempfile::TempDir;

use crate::training::testbed::{MOST_OF_AN_AGENT, Testbed, check_contains};

const INSTALLER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/training/suite/install.sh");
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/training");

#[test]
fn killed_rank_of_pytorch_resumes_with_the_result_of_an_undisturbed_run() -> Result<()> {
    with_software(|bed, flags, checkpoints| {
        bed.developer.run(&format!(
            "job create train --gang 2 {flags} --retries 1 --file {EXAMPLES}/train.py:/train.py \
             --wait -- torchrun /train.py"
        ))?;
        let undisturbed = bed.developer.run("job logs train")?;
        check_contains(&undisturbed, "attempt 1: 2 ranks start after step 0")?;

        // Rank 0 blocks when it opens this pipe, so the attempt cannot outrun the test.
        let directory = checkpoints.join("disturbed");
        fs::create_dir(&directory)?;
        mkfifo(&directory.join("1-60.draft"), Mode::empty())?;
        open_to_all(&directory)?;
        open_to_all(&directory.join("1-60.draft"))?;

        bed.developer.run("job run train -e MEZZO_GANG_RUN_ID=disturbed")?;
        let ranks = bed.developer.wait_for_attempt("train", 1)?;
        ensure!(ranks[0]["host"] != ranks[1]["host"], "the ranks share an agent: {ranks:#?}");
        eventually("the second checkpoint", || directory.join("1-40.pt").exists().then_some(()))?;
        let init = bed.agent_of(&ranks[1])?.inits().pop().context("rank 1 has no process")?;
        kill(Pid::from_raw(init.pid), Signal::SIGKILL)?;

        let run = bed.developer.wait_for_success("train")?;
        ensure!(run["attempt"] == 2 && run["failed"] == 1, "{run:#}");
        let resumed = bed.developer.run("job logs train")?;
        check_contains(&resumed, "attempt 2: 2 ranks start after step 40")?;
        check_contains(&resumed, weights(&undisturbed)?)?;

        bed.developer.run("job run train -e RATE=0.01 --wait")?;
        let slower = bed.developer.run("job logs train")?;
        ensure!(weights(&slower)? != weights(&undisturbed)?, "the rate has no effect: {slower}");
        Ok(())
    })
}

#[test]
fn ray_computes_on_all_ranks_and_its_workers_end_with_the_head() -> Result<()> {
    with_software(|bed, flags, _| {
        bed.developer.run(&format!(
            "job create pi --gang 2 --until-first {flags} --file {EXAMPLES}/with-ray.sh:/with-ray.sh \
             --file {EXAMPLES}/estimate_pi.py:/estimate_pi.py \
             --wait -- sh /with-ray.sh python /estimate_pi.py"
        ))?;
        check_contains(
            &bed.developer.run("job logs pi")?,
            "pi is about 3.14, say the ranks (0, 1)",
        )?;

        let has_no_task = || bed.agents.iter().all(|agent| agent.inits().is_empty());
        eventually("the end of the worker", || has_no_task().then_some(()))
    })
}

/// Runs `test` with the flags of a task that has PyTorch and Ray, and with the directory that all
/// tasks see as `/checkpoints`.
fn with_software(test: impl FnOnce(&mut Testbed, &str, &Path) -> Result<()>) -> Result<()> {
    let images = debian_image()?;
    let checkpoints = TempDir::with_prefix("mezzo-checkpoints-")?;
    open_to_all(checkpoints.path())?;

    // Each agent would take minutes to unpack an image with these programs, so they are mounted.
    let software = installed("training-tools", Path::new(INSTALLER))?;
    let software = software.display();
    let shared = checkpoints.path().display();
    let flags = format!(
        "--image debian:13 {MOST_OF_AN_AGENT} --mem 3G -v {shared}:/checkpoints \
         -v {software}:{software}:ro -e PATH={software}/bin:/usr/bin -e LD_LIBRARY_PATH={software}/lib"
    );

    let registry = images.display().to_string();
    let host_paths = format!("{software}:ro,{shared}");
    let variables =
        [("MEZZO_DOCKER_REGISTRY", &*registry), ("MEZZO_ALLOWED_HOST_PATHS", &*host_paths)];
    Testbed::start(2, &variables, |bed| test(bed, &flags, checkpoints.path()))
}

fn open_to_all(path: &Path) -> Result<()> {
    Ok(fs::set_permissions(path, Permissions::from_mode(0o777))?)
}

/// Returns the digest of the trained model.
fn weights(logs: &str) -> Result<&str> {
    let found = logs.lines().find_map(|line| line.split_once("weights "));
    found.map(|(_, digest)| digest).with_context(|| format!("found no weights in: {logs}"))
}
