//! A gang of two ranks loses a machine or its scheduler.

use std::fs;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Machine, eventually};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::training::testbed::{MOST_OF_AN_AGENT, Testbed};

#[test]
fn drain_moves_the_whole_gang_without_a_retry() -> Result<()> {
    Testbed::start(3, &[], |bed| {
        let first = start_gang(bed, "--retries 0")?;
        let host = bed.agent_of(&first[1])?.ip();
        bed.cluster.first.run(&["drain", &host.to_string(), "--now"])?;

        let second = bed.developer.wait_for_attempt("pair", 2)?;
        wait_until_only_these_run(bed, &second)
    })
}

#[test]
fn rank_on_a_disconnected_machine_counts_as_ended_and_is_killed_on_its_return() -> Result<()> {
    Testbed::start(3, &[], |bed| {
        let first = start_gang(bed, "--retries 1")?;
        bed.agent_of(&first[1])?.disconnect()?;
        let second = bed.developer.wait_for_attempt("pair", 2)?;

        bed.agent_of(&first[1])?.reconnect()?;
        wait_until_only_these_run(bed, &second)
    })
}

#[test]
fn attempt_and_queue_survive_a_killed_scheduler() -> Result<()> {
    Testbed::start(2, &[], |bed| {
        let ann = &bed.developer;
        ann.run(&format!(
            "job create pair --gang 2 {MOST_OF_AN_AGENT} -- \
             until [ -e done ] || [ \"$QUICK\" ]; do sleep 0.1; done"
        ))?;
        ann.run("job run pair")?;
        let ranks = ann.wait_for_attempt("pair", 1)?;
        ann.run("job run pair -e QUICK=yes")?;

        bed.cluster.first.restart_daemon("app-scheduler", Signal::SIGKILL)?;
        for rank in &ranks {
            let task = rank["task_id"].as_str().unwrap_or_default();
            fs::write(bed.agent_of(rank)?.sandbox_of(task)?.join("done"), "")?;
        }

        bed.developer.wait_for_success("pair")?;
        let first = bed.developer.json("job runs pair")?[0].take();
        ensure!(first["state"] == "succeeded" && first["attempt"] == 1, "{first:#}");
        Ok(())
    })
}

/// Runs the job `pair`, whose ranks never end, and returns its tasks.
fn start_gang(bed: &Testbed, flags: &str) -> Result<Vec<Value>> {
    let line =
        format!("job create pair --gang 2 {MOST_OF_AN_AGENT} {flags} -- exec sleep infinity");
    bed.developer.run(&line)?;
    bed.developer.run("job run pair")?;
    bed.developer.wait_for_attempt("pair", 1)
}

/// Waits until the agents have the processes of exactly these `tasks`.
fn wait_until_only_these_run(bed: &Testbed, tasks: &[Value]) -> Result<()> {
    eventually("the end of the first attempt", || {
        let inits = Vec::from_iter(bed.agents.iter().flat_map(Machine::inits));
        let runs = |task: &Value| inits.iter().any(|init| task["task_id"] == init.task);
        (inits.len() == tasks.len() && tasks.iter().all(runs)).then_some(())
    })
}
