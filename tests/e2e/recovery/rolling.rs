//! A rolling upgrade of the masters while tasks run.
//!
//! This build, limited to version 1 of the registry's storage format, stands in for the older release. The suite
//! `upgrade` uses the real previous release.

use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::{Cluster, Masters, Options};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::framework::{Probe, task};
use crate::recovery::failover::wait_for_agent;

/// The flags that make a master act like the older release.
const OLDER_FLAGS: [&str; 2] = ["--cluster-format-max", "1"];

/// Returns, for each master: its release, the newest registry format that it supports, and the registry format that the
/// cluster uses.
fn formats(masters: &Masters) -> Option<Vec<(Value, u64, u64)>> {
    let output = masters.mezzo(&["--output", "json", "masters"]).expect("mezzo should run");
    let rows: Vec<Value> = serde_json::from_slice(&output.stdout).ok()?;
    let parse_row = |row: &Value| {
        Some((row["release"].clone(), row["format"].as_u64()?, row["cluster_format"].as_u64()?))
    };
    rows.iter().map(parse_row).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_upgrade_raises_format_and_keeps_tasks() {
    let mut masters = Masters::prepare(3).expect("the masters should be set up");
    let addresses = masters.addresses();
    let common_flags = ["--initial-cluster", &addresses, "--root-submissions"];
    for index in 0..3 {
        masters
            .start(index, &[&common_flags[..], &OLDER_FLAGS].concat())
            .expect("the process should start");
    }
    masters.leader().expect("a master should be leader");
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    cluster.set_master(&addresses);
    cluster.start_agent_alone().expect("the agent should start");
    wait_for_agent(&mut masters);
    let mut probe = Probe::connect(&cluster).await;
    let go_file = cluster.directory().join("go");
    let script = format!("while [ ! -e {} ]; do sleep 0.05; done; exit 5", go_file.display());
    probe.launch(task("sleeper").shell(&script));
    probe.until_running("sleeper").await;

    for index in 0..3 {
        let reported = masters
            .wait("the masters to report their formats", formats)
            .expect("the wait should succeed");
        assert!(
            reported.iter().all(|(_, _, format)| *format == 1),
            "the format should stay 1 with {index} upgraded masters: {reported:?}"
        );
        masters.signal_and_wait(index, Signal::SIGTERM).expect("the master should exit");
        masters.start(index, &common_flags).expect("the newer master should start");
        masters.leader().expect("a master should be leader");
        wait_for_agent(&mut masters);
        let status = probe.run_on_new_offers(&format!("beside-{index}"), "true").await;
        assert_eq!(status.state(), TaskState::TaskFinished, "{}", masters.logs());
    }
    masters
        .wait("the cluster's format to be upgraded", |masters| {
            let rows = formats(masters)?;
            let is_upgraded = |(release, supported, format): &(Value, u64, u64)| {
                release.is_string() && (*supported, *format) == (6, 6)
            };
            (rows.len() == 3 && rows.iter().all(is_upgraded)).then_some(())
        })
        .expect("the wait should succeed");

    // The cluster now uses registry format 6, so a master of the older release cannot rejoin, with or without its data.
    let leader = masters.leader().expect("a master should be leader");
    let old = (leader + 1) % 3;
    masters.signal_and_wait(old, Signal::SIGTERM).expect("the master should exit");
    let flags = [&common_flags[..], &OLDER_FLAGS].concat();
    let error = masters.startup_error(old, &[], &flags).expect("the master should refuse to start");
    assert!(error.contains("format 6"), "{error}");
    masters.lose_disk(old).expect("the work directory should be deleted");
    let leader_address = masters.address(leader).to_owned();
    let error = masters
        .startup_error(old, &["join", &leader_address], &OLDER_FLAGS)
        .expect("the master should refuse to start");
    assert!(error.contains("the cluster uses registry format 6"), "{error}");

    assert!(probe.terminal_status("sleeper").is_none(), "the task should still be running");
    std::fs::write(&go_file, "").expect("the write should succeed");
    let status = probe.until_ended("sleeper").await;
    assert_eq!(status.termination.and_then(|t| t.exit_code), Some(5));
    let terminal_updates =
        probe.updates["sleeper"].iter().filter(|s| mezzo_sdk::is_terminal(s.state()));
    assert_eq!(terminal_updates.count(), 1);
}
