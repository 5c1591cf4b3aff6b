//! Clusters with several masters: elections, failover, membership changes and invalid
//! configurations.

use anyhow::{Context, ensure};
use mezzo_tests_harness::{Masters, assert_becomes, http_get, retry};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::api::http::{JSON, request_to};

/// Sends an operator call and follows redirects to the leader, as Mesos clients do. Returns status
/// and body.
fn call(masters: &Masters, index: usize, call: &Value) -> (u16, String) {
    let body = call.to_string();
    let mut address = masters.address(index).to_owned();
    for _ in 0..3 {
        let response = request_to(&address, "POST", "/api/v1", &[JSON], body.as_bytes());
        if response.code != 307 {
            return (response.code, response.body());
        }

        let location =
            response.header("location").expect("the redirect should have a Location header");
        let rest = location.strip_prefix("//").expect("the redirect should start with //");
        let (leader, path) = rest.split_once('/').expect("the redirect should have a path");
        assert_eq!(path, "api/v1");
        address = leader.to_owned();
    }
    panic!("the masters redirect in a loop: {}", masters.logs())
}

/// Waits until a master redirects to the current leader. A follower can name no leader, or a dead
/// leader, for a moment after an election.
fn wait_for_redirect(masters: &Masters, index: usize) {
    retry(&format!("master {index} to know the leader"), || {
        let response = request_to(masters.address(index), "GET", "/redirect", &[], b"");
        let location = response.header("location").context("the master knows no leader")?;
        let leader = location.trim_matches('/');
        let metrics = http_get(leader, "/metrics/snapshot")?;
        ensure!(metrics.contains(r#""master/elected":1"#), "{leader} does not lead");
        Ok(())
    })
    .unwrap_or_else(|error| panic!("{error:#}{}", masters.logs()));
}

pub(crate) fn set_weight(masters: &Masters, index: usize, weight: f64) {
    wait_for_redirect(masters, index);
    let update = json!({ "type": "UPDATE_WEIGHTS", "update_weights": {
        "weight_infos": [{ "role": "eng", "weight": weight }] } });
    assert_eq!(call(masters, index, &update), (200, String::new()), "{}", masters.logs());
}

pub(crate) fn weight(masters: &Masters, index: usize) -> Option<f64> {
    wait_for_redirect(masters, index);
    let (code, body) = call(masters, index, &json!({ "type": "GET_WEIGHTS" }));
    assert_eq!(code, 200, "{body}");
    let response: Value = serde_json::from_str(&body).expect("the JSON should parse");
    response["get_weights"]["weight_infos"][0]["weight"].as_f64()
}

#[test]
fn three_masters_survive_leader_loss_and_redirect_to_leader() {
    let mut masters = Masters::bootstrap(3).expect("the masters should form a cluster");

    for round in 1..=3 {
        let leader = masters.leader().expect("a master should be leader");
        let other = (leader + 1) % 3;
        set_weight(&masters, other, f64::from(round) + 0.5);
        masters.signal_and_wait(leader, Signal::SIGKILL).expect("the master should exit");
        masters.leader().expect("a new leader should be elected");
        assert_eq!(weight(&masters, other), Some(f64::from(round) + 0.5));
        masters.start_founder(leader).expect("the master should restart");
    }

    // The weight also survives if the leader shuts down gracefully instead of being killed.
    let leader = masters.leader().expect("a master should be leader");
    masters.signal_and_wait(leader, Signal::SIGTERM).expect("the master should exit");
    masters.leader().expect("a new leader should be elected");
    assert_eq!(weight(&masters, (leader + 2) % 3), Some(3.5));
}

#[test]
fn five_masters_survive_two_simultaneous_failures() {
    let mut masters = Masters::bootstrap(5).expect("the masters should form a cluster");
    let leader = masters.leader().expect("a master should be leader");
    // Kill a follower and the leader together, before the other masters can detect either failure.
    masters.signal((leader + 1) % 5, Signal::SIGKILL).expect("the signal should be sent");
    masters.signal_and_wait(leader, Signal::SIGKILL).expect("the master should exit");
    let next = masters.leader().expect("three of five masters should elect a leader");
    set_weight(&masters, next, 2.5);
    assert_eq!(weight(&masters, next), Some(2.5));
}

#[test]
fn minority_rejects_calls_and_keeps_data() {
    let mut masters = Masters::bootstrap(3).expect("the masters should form a cluster");
    set_weight(&masters, 0, 2.5);
    let last = masters.address(2).to_owned();
    let stale_read = |call: &str| {
        let body = json!({ "type": call }).to_string();
        request_to(&last, "POST", "/api/v1?stale", &[JSON], body.as_bytes())
    };
    let has_weight = || stale_read("GET_ROLES").body().contains(r#""name":"eng","weight":2.5"#);

    // Wait for master 2 to apply the new weight, because a follower learns of a commit slightly
    // later than the leader.
    masters
        .wait("the remaining master to apply the write", |_| has_weight().then_some(()))
        .expect("the wait should succeed");

    masters.signal_and_wait(0, Signal::SIGKILL).expect("the master should exit");
    masters.signal_and_wait(1, Signal::SIGKILL).expect("the master should exit");
    masters
        .wait("the remaining master to report that there is no leader", |masters| {
            let response = request_to(masters.address(2), "GET", "/redirect", &[], b"");
            (response.code == 503).then_some(())
        })
        .expect("the wait should succeed");

    let (code, body) = call(&masters, 2, &json!({ "type": "GET_WEIGHTS" }));
    assert_eq!((code, body.as_str()), (503, "No leader elected\n"));
    let message = crate::security::access::combined_output(
        &masters.mezzo(&["masters"]).expect("mezzo should run"),
    );
    assert!(message.contains("no leader: 2 of 3 masters do not respond"), "{message}");
    assert!(
        message.contains(masters.address(0)) && !message.contains(masters.address(2)),
        "{message}"
    );

    let health = request_to(masters.address(2), "GET", "/health", &[], b"");
    assert_eq!(health.code, 200);
    // Clients that accept stale data can still read.
    assert_eq!(stale_read("GET_ROLES").header("mezzo-stale"), Some("true"));
    assert!(has_weight(), "{}", masters.logs());
    assert_eq!(
        stale_read("GET_MASTER").code,
        400,
        "GET_MASTER should not be served from stale data"
    );

    masters.start_founder(0).expect("the master should restart");
    masters.leader().expect("two of three masters should elect a leader");
    assert_eq!(weight(&masters, 2), Some(2.5));
}

#[test]
fn masters_join_and_replace_lost_member() {
    let mut masters = Masters::prepare(3).expect("the masters should be set up");
    masters.start(0, &[]).expect("the master should start alone");
    set_weight(&masters, 0, 2.5);

    let first = masters.address(0).to_owned();
    for joiner in [1, 2] {
        masters.start_joiner(joiner, &first).expect("the master should join");
        // A follower that does not know the new group yet could not replace the first master.
        for index in 0..=joiner {
            assert_becomes(
                &format!("the size of the group on master {index}"),
                Some(joiner as f64 + 1.0),
                || masters.metric(index, "registrar/log/ensemble_size"),
            );
        }
    }

    masters.signal_and_wait(0, Signal::SIGKILL).expect("the master should exit");
    masters.leader().expect("a new leader should be elected");
    assert_eq!(weight(&masters, 1), Some(2.5));

    // The first master loses its disk, and a new master takes its address.
    masters.lose_disk(0).expect("the work directory should be deleted");
    let others = format!("{},{}", masters.address(1), masters.address(2));
    masters.start_joiner(0, &others).expect("the master should join");
    masters
        .wait("the new master to become a voter, and the lost master to be removed", |masters| {
            let leader = (0..3).find(|i| masters.metric(*i, "master/elected") == Some(1.0))?;
            let is_voter = masters.metric(0, "registrar/log/recovered") == Some(1.0);
            let size = masters.metric(leader, "registrar/log/ensemble_size");
            (is_voter && size == Some(3.0)).then_some(())
        })
        .expect("the wait should succeed");

    // After a restart, the new master needs no join flags, because it has the list of masters on
    // its disk.
    masters.signal_and_wait(0, Signal::SIGKILL).expect("the master should exit");
    masters.start(0, &[]).expect("the master should restart");
    let survivor = if masters.leader().expect("a master should be leader") == 1 { 2 } else { 1 };
    masters.signal_and_wait(survivor, Signal::SIGKILL).expect("the master should exit");
    masters.leader().expect("the new master should complete the majority");
    assert_eq!(weight(&masters, 0), Some(2.5));
}

#[test]
fn leader_hands_over_and_removed_master_exits() {
    let mut masters = Masters::bootstrap(3).expect("the masters should form a cluster");
    set_weight(&masters, 0, 2.5);
    let run_mezzo = |masters: &Masters, arguments: &[&str]| {
        let output = masters.mezzo(arguments).expect("mezzo should run");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{stderr}{}", masters.logs());
        stderr.into_owned()
    };

    let first = masters.leader().expect("a master should be leader");
    let stderr = run_mezzo(&masters, &["master", "hand-over"]);
    let next = masters
        .wait("another master to become leader", |masters| {
            let leads = |index: usize| masters.metric(index, "master/elected") == Some(1.0);
            (0..3).find(|index| *index != first && leads(*index))
        })
        .expect("the wait should succeed");
    assert_eq!(stderr, format!("{} is now the leader\n", masters.address(next)));

    let repeated = run_mezzo(&masters, &["master", "hand-over", "--to", masters.address(next)]);
    assert_eq!(repeated, stderr, "a handover to the leader should change nothing");

    // This master is leader, so it must transfer leadership before it can be removed.
    let removed = masters.address(next).to_owned();
    run_mezzo(&masters, &["master", "leave", &removed]);
    masters
        .wait("the removed master to log its removal", |masters| {
            masters.logs().contains("this master was removed from the cluster").then_some(())
        })
        .expect("the wait should succeed");
    // Wait for the removed master to exit on its own. `signal_and_wait` needs a signal to send, so
    // pass the harmless SIGCONT.
    masters.signal_and_wait(next, Signal::SIGCONT).expect("the master should exit");

    let leader = masters.leader().expect("a remaining master should be leader");
    let output = masters.mezzo(&["masters", "--output", "json"]).expect("mezzo should run");
    let rows: Vec<Value> = serde_json::from_slice(&output.stdout).expect("the JSON should parse");
    let is_remaining_voter =
        |row: &Value| row["votes"] == true && row["address"] != removed.as_str();
    assert!(rows.len() == 2 && rows.iter().all(is_remaining_voter), "{rows:?}");
    assert_eq!(weight(&masters, leader), Some(2.5));
}

#[test]
fn rejects_inconsistent_cluster_flags_with_reason() {
    let mut masters = Masters::prepare(3).expect("the masters should be set up");
    let cluster = masters.addresses();

    let not_listed = masters
        .startup_error(0, &[], &["--hostname", "elsewhere.example", "--initial-cluster", &cluster])
        .expect("the master should refuse to start");
    assert!(not_listed.contains("does not name this master"), "{not_listed}");
    assert!(not_listed.contains("elsewhere.example"), "{not_listed}");

    let six = format!("{cluster},127.0.0.1:1,127.0.0.1:2,127.0.0.1:3");
    let too_many = masters
        .startup_error(0, &[], &["--initial-cluster", &six])
        .expect("the master should refuse to start");
    assert!(too_many.contains("lists 6 masters: a cluster can have at most 5"), "{too_many}");

    // `--initial-cluster` cannot grow an existing single-master cluster.
    masters.start(0, &[]).expect("the master should start alone");
    masters.signal_and_wait(0, Signal::SIGTERM).expect("the master should exit");
    let grow_error = masters
        .startup_error(0, &[], &["--initial-cluster", &cluster])
        .expect("the master should refuse to start");
    assert!(grow_error.contains("error") && grow_error.contains("initial members"), "{grow_error}");

    // The error for an invalid join address shows the expected format.
    let bad_address = masters
        .startup_error(1, &["join", "http://x"], &[])
        .expect("the master should refuse to start");
    assert!(bad_address.contains("HOST:PORT"), "{bad_address}");
}
