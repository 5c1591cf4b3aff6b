//! The suite `samples`: builds and runs each sample with the commands of `sdk/samples/README.md`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{bash_with_downloads, binary};

use super::{Program, kill_leader, start_agent, start_masters};

/// Runs four tasks on an agent with room for two, and kills the leader while the first two run.
fn survives_change_of_leader(sample: &str) -> Result<()> {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../sdk/samples");
    let readme = std::fs::read_to_string(samples.join("README.md"))?;
    let row = readme.lines().find(|line| line.starts_with(&format!("| `{sample}`")));
    let cells = Vec::from_iter(row.context("the README has no row for the sample")?.split('`'));
    let directory = samples.join(sample);
    let build = cells[3];
    let run = cells[5];
    let built = bash_with_downloads().args(["-c", build]).current_dir(&directory).status()?;
    ensure!(built.success(), "`{build}` ended with {built}");

    let mut masters = start_masters()?;
    let agent = start_agent(&masters, "cpus:1.4;mem:1024")?;
    let gate = agent.directory().join("gate");
    let task = format!("until [ -e {} ]; do sleep 0.1; done", gate.display());
    let mut command = Command::new("sh");
    command.args(["-c", &format!("exec {run} {} 4 '{task}'", masters.addresses())]);
    command.env("MESOS_NATIVE_JAVA_LIBRARY", binary("libmezzo_jni.so")?).env("USER", "root");
    let mut program = Program::start(command.current_dir(directory))?;

    let second = program.by_ref().filter(|line| line.contains("TASK_RUNNING")).nth(1);
    second.context("the sample ended before two tasks ran")?;
    kill_leader(&mut masters)?;
    std::fs::write(gate, "")?;

    // The agent sends TASK_FINISHED only after TASK_RUNNING was acknowledged.
    let finished_id = |line: String| Some(line.split_once(": TASK_FINISHED")?.0.to_owned());
    let mut finished = Vec::from_iter(program.by_ref().filter_map(finished_id));
    finished.sort();
    assert_eq!(finished, ["task-1", "task-2", "task-3", "task-4"]);
    program.expect_success()
}

#[test]
fn java_sample_survives_change_of_leader() -> Result<()> {
    survives_change_of_leader("java")
}

#[test]
fn scala_sample_survives_change_of_leader() -> Result<()> {
    survives_change_of_leader("scala")
}

#[test]
fn cpp_sample_survives_change_of_leader() -> Result<()> {
    survives_change_of_leader("cpp")
}

#[test]
fn go_sample_survives_change_of_leader() -> Result<()> {
    survives_change_of_leader("go")
}
