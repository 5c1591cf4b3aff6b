//! `mezzo job`.

use serde_json::json;

use super::assert_contains;
use crate::apps::{Fixture, wait};
use crate::images::assert_failed;

#[test]
fn job_completes_each_index_in_each_run() {
    let fixture = Fixture::start();
    fixture.cli("job create sum --completions 3 --parallelism 2 --wait -- echo $MEZZO_JOB_RUN.$MEZZO_INSTANCE_INDEX");
    fixture.cli("job run sum --wait");
    let logs = fixture.cli("job logs sum");
    let mut printed = Vec::from_iter(logs.lines().filter_map(|line| line.rsplit(' ').next()));
    printed.sort_unstable();
    assert_eq!(printed, ["2.0", "2.1", "2.2"]);
    let first = fixture.cli("job logs sum --run 1 --follow");
    assert_eq!((first.lines().count(), first.matches("| 1.").count()), (3, 3), "{first}");
    assert_failed(&fixture.try_cli("job logs sum --run 3"), "/sum has no recent run 3");
    assert_contains(&fixture.cli("job ls"), "succeeded");
    assert_eq!(fixture.cli_json("app ls"), json!([]));
}

#[test]
fn run_fails_when_its_retries_time_out() {
    let fixture = Fixture::start();
    let created =
        fixture.try_cli("job create slow --retries 1 --timeout 100ms --wait -- exec sleep 1000");
    assert_failed(&created, "/slow: run 1 failed");
    assert_eq!(fixture.cli_json("job runs slow")[0]["failed"], 2);
}

#[test]
fn schedule_starts_the_next_run_after_a_stop() {
    let fixture = Fixture::start();
    fixture.mezzo(&[
        "job",
        "create",
        "tick",
        "--schedule=* * * * * *",
        "--time-zone=Asia/Tokyo",
        "--",
        "sleep",
        "1000",
    ]);
    let state = |index: usize| fixture.cli_json("job runs tick")[index]["state"].clone();
    wait("the first run", || (state(0) == "active").then_some(()));

    fixture.cli("job stop tick");
    wait("the second run", || (state(1) == "active").then_some(()));
    assert_eq!(state(0), "stopped");

    fixture.cli("job update tick --suspend --wait");
    assert_contains(&fixture.cli("job show tick"), "(Asia/Tokyo, suspended)");

    fixture.cli("job rm tick --wait");
    assert_eq!(fixture.get("/v2/tasks")["tasks"], json!([]));
}
