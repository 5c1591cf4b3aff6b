//! Recovery of masters after a lost majority, disk or log, and the unsafe operations that are
//! refused.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use mezzo_tests_harness::{Cluster, Masters, Options};
use nix::sys::signal::Signal::SIGKILL;
use serde_json::Value;

use crate::disks::faults::{
    assert_expected_exit, create_go_file, damage_log, script_until_go_file,
};
use crate::framework::{Probe, task};
use crate::recovery::masters::{set_weight, weight};

/// Returns the exit code and the combined stdout and stderr.
fn code_and_text(output: &Output) -> (Option<i32>, String) {
    let text = [output.stdout.as_slice(), &output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&text).into_owned())
}

/// Runs a tool on the work directory of a stopped master.
fn run_tool(masters: &Masters, index: usize, arguments: &[&str]) -> (Option<i32>, String) {
    let work_dir = masters.work_dir(index).display().to_string();
    let arguments = [arguments, &["--work-dir", &work_dir]].concat();
    code_and_text(&masters.mezzo(&arguments).expect("mezzo should run"))
}

/// Waits until the leader reports this master as a voter that has caught up.
fn until_following(masters: &mut Masters, index: usize) {
    let follows = |masters: &Masters| {
        let output = masters.mezzo(&["masters", "--output", "json"]).ok()?;
        let rows: Vec<Value> = serde_json::from_slice(&output.stdout).ok()?;
        let row = rows.into_iter().find(|row| row["address"] == masters.address(index))?;
        (row["state"] == "following" && row["behind"] == 0).then_some(())
    };
    masters.wait("the master to become a follower", follows).expect("the wait should succeed");
}

fn until_logged(masters: &mut Masters, text: &str) {
    let logged = |masters: &Masters| masters.logs().contains(text).then_some(());
    masters.wait(&format!("'{text}' in a log"), logged).expect("the wait should succeed");
}

#[test]
fn recovers_from_minority_and_other_masters_rejoin() {
    let mut masters = Masters::bootstrap(3).expect("the masters should form a cluster");
    set_weight(&masters, 0, 2.5);
    let survivor = masters.leader().expect("a master should be leader");
    let other = (survivor + 1) % 3;

    // Retry until the master `other` has stored the id of its raft group. Without that id, it could
    // not later be recognised as a member of the group from before the recovery.
    let knows_its_group = (0..10).any(|_| {
        until_following(&mut masters, other);
        masters.signal_and_wait(other, SIGKILL).expect("the master should exit");
        let (_, report) = run_tool(&masters, other, &["log", "inspect", "--output", "json"]);
        let has_group_id = report.contains("\"group_id\":\"");
        if !has_group_id {
            masters.start_founder(other).expect("the master should restart");
        }
        has_group_id
    });
    assert!(knows_its_group, "{}", masters.logs());

    for index in (0..3).filter(|index| *index != other) {
        masters.signal_and_wait(index, SIGKILL).expect("the master should exit");
    }

    let (code, report) = run_tool(&masters, survivor, &["log", "inspect", "--output", "json"]);
    let report: Value = serde_json::from_str(&report).expect("the JSON should parse");
    assert_eq!(
        (code, report[0]["masters"].as_array().map(Vec::len)),
        (Some(0), Some(3)),
        "{report}"
    );
    assert_eq!(report[0]["weights"], 1);
    let (code, entries) = run_tool(&masters, survivor, &["log", "inspect", "--from", "1"]);
    assert!(code == Some(0) && entries.contains("put weights eng=2.5"), "{entries}");
    assert_eq!(run_tool(&masters, survivor, &["log", "verify"]).0, Some(0));

    let recover = ["master", "recover-from-minority"];
    let (code, text) = run_tool(&masters, survivor, &recover);
    assert!(code == Some(1) && text.contains("nothing was changed"), "{text}");

    let accept = [&recover[..], &["--yes-lose-what-the-others-had"]].concat();
    let (code, text) = run_tool(&masters, survivor, &accept);
    assert!(code == Some(0) && text.contains("would create two clusters"), "{text}");
    assert_eq!(run_tool(&masters, survivor, &["log", "verify"]).0, Some(0));
    let (code, text) = run_tool(&masters, survivor, &accept);
    assert!(code == Some(1) && text.contains("the cluster's only master"), "{text}");

    masters.start(survivor, &[]).expect("the master should start alone");
    assert_eq!(masters.leader().expect("a master should be leader"), survivor);
    assert_eq!(weight(&masters, survivor), Some(2.5));

    // After the recovery, the survivor forms a new cluster. A master that still has its old data
    // must be rejected as a member of another cluster.
    masters.start_founder(other).expect("the master should start with its old data");
    until_logged(&mut masters, "another cluster's data");
    masters.signal_and_wait(other, SIGKILL).expect("the master should exit");

    let address = masters.address(survivor).to_owned();
    let error = masters
        .startup_error(other, &["join", &address], &[])
        .expect("the master should refuse to start");
    assert!(error.contains("delete its work directory and join again"), "{error}");

    masters.lose_disk(other).expect("the work directory should be deleted");
    masters.start_joiner(other, &address).expect("the master should join");
    until_following(&mut masters, other);
}

#[test]
fn torn_log_is_truncated_and_corrupt_log_requires_rejoin() {
    let mut masters = Masters::bootstrap(3).expect("the masters should form a cluster");
    let leader = masters.leader().expect("a master should be leader");
    let damaged = (leader + 1) % 3;
    let third = (leader + 2) % 3;
    until_following(&mut masters, damaged);
    masters.signal_and_wait(damaged, SIGKILL).expect("the master should exit");
    damage(&masters.work_dir(damaged), |bytes| bytes.extend_from_within(..20));
    masters.start_founder(damaged).expect("the master should discard the torn record");
    until_following(&mut masters, damaged);

    for round in 1..=8 {
        set_weight(&masters, leader, f64::from(round) + 0.5);
    }
    until_following(&mut masters, damaged);

    masters.signal_and_wait(damaged, SIGKILL).expect("the master should exit");
    damage(&masters.work_dir(damaged), |bytes| {
        let offset = bytes.len() / 4;
        bytes[offset] ^= 0x55;
    });

    let cluster = masters.addresses();
    let error = masters
        .startup_error(damaged, &[], &["--initial-cluster", &cluster])
        .expect("the master should refuse to start");
    assert!(error.contains("the write-ahead log of store"), "{error}");
    assert!(error.contains("`mezzo master repair`"), "{error}");

    // `mezzo master repair` must refuse to run. A repair may lose data, and it is unnecessary
    // because the other masters have a complete copy.
    for arguments in [&["log", "verify"][..], &["master", "repair", "--yes"]] {
        let (code, text) = run_tool(&masters, damaged, arguments);
        assert!(code == Some(1) && text.contains("the other masters have all the data"), "{text}");
    }

    masters.lose_disk(damaged).expect("the work directory should be deleted");
    let others = format!("{},{}", masters.address(leader), masters.address(third));
    masters.start_joiner(damaged, &others).expect("the master should join");
    until_following(&mut masters, damaged);

    masters.signal_and_wait(leader, SIGKILL).expect("the master should exit");
    masters.leader().expect("two of three masters should elect a leader");
    assert_eq!(weight(&masters, damaged), Some(8.5));
}

/// Changes the newest write-ahead log of a master.
fn damage(work_dir: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    damage_log(&work_dir.join("store"), change);
}

#[test]
fn rejects_duplicate_node_identity() {
    let mut masters = Masters::prepare(4).expect("the masters should be set up");
    let founders = (0..3).map(|index| masters.address(index).to_owned());
    let founders = Vec::from_iter(founders).join(",");
    let founder_flags = ["--initial-cluster", founders.as_str()];
    for index in 0..3 {
        masters.start(index, &founder_flags).expect("the master should start");
    }
    let leader = masters.leader().expect("a master should be leader");
    let twin = (leader + 1) % 3;
    until_following(&mut masters, twin);

    masters.signal_and_wait(twin, SIGKILL).expect("the master should exit");
    let status = Command::new("cp")
        .arg("-a")
        .args([masters.work_dir(twin), masters.work_dir(3)])
        .status()
        .expect("the command should run");
    assert!(status.success());
    masters.start(twin, &founder_flags).expect("the master should restart");
    until_following(&mut masters, twin);

    let address = masters.address(leader).to_owned();
    let error = masters
        .startup_error(3, &["join", &address], &[])
        .expect("the master should refuse to start");
    assert!(error.contains("this work directory is a copy"), "{error}");

    masters.start(3, &[]).expect("the master should start");
    until_logged(&mut masters, "two processes run as node");
    masters.signal_and_wait(3, SIGKILL).expect("the master should exit");
    until_following(&mut masters, twin);

    // A master that restarts with an empty disk but its old node id has forgotten its raft votes,
    // so it could vote twice in a term. The loss must be detected.
    masters.signal_and_wait(twin, SIGKILL).expect("the master should exit");
    masters.lose_disk(twin).expect("the work directory should be deleted");
    masters.start(twin, &founder_flags).expect("the master should start without data");
    until_logged(&mut masters, "has lost its log");
    set_weight(&masters, leader, 2.5);
}

/// Backs up a running master, then kills and restores it. The agent must accept the restored
/// master's raft term and re-register with the same id and its running task.
#[tokio::test]
async fn task_survives_master_restore_from_backup() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("runs").shell(script_until_go_file(&cluster)));
    probe.until_running("runs").await;

    let file = cluster.directory().join("backup").display().to_string();
    let (code, text) =
        code_and_text(&cluster.mezzo(&["log", "backup", &file]).expect("mezzo should run"));
    assert!(code == Some(0) && text.contains("a backup of cluster"), "{text}");
    cluster.kill_master().expect("the master should be killed");

    let work_dir = cluster.master_work_dir().display().to_string();
    let restore = ["log", "restore", &file, "--work-dir", &work_dir];
    let (code, text) = code_and_text(&cluster.mezzo(&restore).expect("mezzo should run"));
    assert!(code == Some(1) && text.contains("is not empty"), "{text}");
    let offline_backup = cluster.directory().join("again").display().to_string();
    let offline = ["log", "backup", &offline_backup, "--work-dir", &work_dir];
    assert_eq!(cluster.mezzo(&offline).expect("mezzo should run").status.code(), Some(0));

    fs::remove_dir_all(&work_dir).expect("the directory should be removed");
    let (code, text) = code_and_text(&cluster.mezzo(&restore).expect("mezzo should run"));
    assert_eq!(code, Some(0), "{text}");
    cluster.start_master().expect("the master should start");
    let reregistered = |cluster: &Cluster| {
        (cluster.master_metric("master/slaves_active").ok()? == 1.0).then_some(())
    };
    cluster.wait("the agent to re-register", reregistered).expect("the wait should succeed");

    create_go_file(&cluster);
    assert_expected_exit(&mut probe, "runs").await;
    let after = probe.run(task("after").shell("true")).await;
    assert_eq!(after.state(), mezzo_sdk::v1::TaskState::TaskFinished, "{after:?}");
}

#[tokio::test]
async fn restore_does_not_repeat_a_drain_that_has_ended() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mezzo = |cluster: &Cluster, arguments: &[&str]| {
        let (code, text) = code_and_text(&cluster.mezzo(arguments).expect("mezzo should run"));
        assert_eq!(code, Some(0), "{text}");
        text
    };

    let file = cluster.directory().join("backup").display().to_string();
    mezzo(&cluster, &["drain", "127.0.0.1", "--now"]);
    let is_drained =
        |cluster: &Cluster| mezzo(cluster, &["agents"]).contains("drained").then_some(());
    cluster.wait("the drain to end", is_drained).expect("the wait should succeed");
    mezzo(&cluster, &["log", "backup", &file]);
    mezzo(&cluster, &["reactivate", "127.0.0.1"]);

    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("runs").shell(script_until_go_file(&cluster)));
    probe.until_running("runs").await;

    cluster.kill_master().expect("the master should be killed");
    let work_dir = cluster.master_work_dir().display().to_string();
    fs::remove_dir_all(&work_dir).expect("the directory should be removed");
    let report = mezzo(&cluster, &["log", "restore", &file, "--work-dir", &work_dir]);
    cluster.start_master().expect("the master should start");
    let reregistered = |cluster: &Cluster| {
        (cluster.master_metric("master/slaves_connected").ok()? == 1.0).then_some(())
    };
    cluster.wait("the agent to re-register", reregistered).expect("the wait should succeed");

    // The agent gets this task after any `Drain`.
    mezzo(&cluster, &["reactivate", "127.0.0.1"]);
    mezzo(&cluster, &["run", "--", "true"]);

    create_go_file(&cluster);
    assert_expected_exit(&mut probe, "runs").await;
    assert!(report.contains("mezzo reactivate"), "{report}");
}
