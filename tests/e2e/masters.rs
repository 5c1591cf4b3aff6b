//! Clusters with several masters: elections, failover, membership changes and invalid configurations.

use mezzo_tests::Masters;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::http::{JSON, request_to};

/// Sends an operator call and follows redirects to the leader, as Mesos clients do. Returns status and body.
fn call(masters: &Masters, asked: usize, call: &Value) -> (u16, String) {
    let body = call.to_string();
    let mut address = masters.address(asked).to_owned();
    for _ in 0..3 {
        let answer = request_to(&address, "POST", "/api/v1", &[JSON], body.as_bytes());
        if answer.code != 307 {
            return (answer.code, answer.body());
        }
        let location =
            answer.header("location").expect("the redirect should have a Location header");
        let rest = location.strip_prefix("//").expect("the redirect should start with //");
        let (leader, path) = rest.split_once('/').expect("the redirect should have a path");
        assert_eq!(path, "api/v1");
        address = leader.to_owned();
    }
    panic!("the masters redirect in a loop: {}", masters.logs())
}

pub(crate) fn set_weight(masters: &Masters, asked: usize, weight: f64) {
    let order = json!({ "type": "UPDATE_WEIGHTS", "update_weights": {
        "weight_infos": [{ "role": "eng", "weight": weight }] } });
    assert_eq!(call(masters, asked, &order), (200, String::new()), "{}", masters.logs());
}

pub(crate) fn weight(masters: &Masters, asked: usize) -> Option<f64> {
    let (code, body) = call(masters, asked, &json!({ "type": "GET_WEIGHTS" }));
    assert_eq!(code, 200, "{body}");
    let answer: Value = serde_json::from_str(&body).expect("the JSON should parse");
    answer["get_weights"]["weight_infos"][0]["weight"].as_f64()
}

#[test]
fn three_masters_survive_leader_loss_and_redirect_to_leader() {
    let mut masters = Masters::found(3).expect("the masters should form a cluster");
    for round in 1..=3 {
        let leader = masters.leader().expect("a master should be leader");
        let other = (leader + 1) % 3;
        set_weight(&masters, other, f64::from(round) + 0.5);
        masters.end(leader, Signal::SIGKILL).expect("the master should exit");
        masters.leader().expect("a new leader should be elected");
        assert_eq!(weight(&masters, other), Some(f64::from(round) + 0.5));
        masters.start_founder(leader).expect("the master should restart");
    }
    // The weight also survives if the leader shuts down gracefully instead of being killed.
    let leader = masters.leader().expect("a master should be leader");
    masters.end(leader, Signal::SIGTERM).expect("the master should exit");
    masters.leader().expect("a new leader should be elected");
    assert_eq!(weight(&masters, (leader + 2) % 3), Some(3.5));
}

#[test]
fn five_masters_survive_two_simultaneous_failures() {
    let mut masters = Masters::found(5).expect("the masters should form a cluster");
    let leader = masters.leader().expect("a master should be leader");
    // Kill a follower and the leader together, before the other masters can detect either failure.
    masters.signal((leader + 1) % 5, Signal::SIGKILL).expect("the signal should be sent");
    masters.end(leader, Signal::SIGKILL).expect("the master should exit");
    let next = masters.leader().expect("three of five masters should elect a leader");
    set_weight(&masters, next, 2.5);
    assert_eq!(weight(&masters, next), Some(2.5));
}

#[test]
fn minority_rejects_calls_and_keeps_data() {
    let mut masters = Masters::found(3).expect("the masters should form a cluster");
    set_weight(&masters, 0, 2.5);
    let last = masters.address(2).to_owned();
    let stale = |call: &str| {
        let body = json!({ "type": call }).to_string();
        request_to(&last, "POST", "/api/v1?stale", &[JSON], body.as_bytes())
    };
    let knows = || stale("GET_ROLES").body().contains(r#""name":"eng","weight":2.5"#);
    // Wait for master 2 to apply the new weight, because a follower learns of a commit slightly later than the leader.
    masters
        .wait("the remaining master to apply the write", |_| knows().then_some(()))
        .expect("the wait should succeed");
    masters.end(0, Signal::SIGKILL).expect("the master should exit");
    masters.end(1, Signal::SIGKILL).expect("the master should exit");
    masters
        .wait("the remaining master to report that there is no leader", |masters| {
            let answer = request_to(masters.address(2), "GET", "/redirect", &[], b"");
            (answer.code == 503).then_some(())
        })
        .expect("the wait should succeed");
    let (code, body) = call(&masters, 2, &json!({ "type": "GET_WEIGHTS" }));
    assert_eq!((code, body.as_str()), (503, "No leader elected\n"));
    let said = crate::access::said(&masters.mezzo(&["masters"]).expect("mezzo should run"));
    assert!(said.contains("no leader: 2 of 3 masters do not respond"), "{said}");
    assert!(said.contains(masters.address(0)) && !said.contains(masters.address(2)), "{said}");
    let health = request_to(masters.address(2), "GET", "/health", &[], b"");
    assert_eq!(health.code, 200);
    // Clients that accept stale data can still read.
    assert_eq!(stale("GET_ROLES").header("mezzo-stale"), Some("true"));
    assert!(knows(), "{}", masters.logs());
    assert_eq!(stale("GET_MASTER").code, 400, "GET_MASTER should not be served from stale data");
    masters.start_founder(0).expect("the master should restart");
    masters.leader().expect("two of three masters should elect a leader");
    assert_eq!(weight(&masters, 2), Some(2.5));
}

#[test]
fn masters_join_and_replace_lost_member() {
    let mut masters = Masters::prepare(3).expect("the masters should be set up");
    masters.start(0, &[]).expect("the master should start alone");
    set_weight(&masters, 0, 2.5);
    let size = |masters: &mut Masters, wanted: f64| {
        masters
            .wait("the group to reach the expected size", |masters| {
                let sizes = (0..3).filter_map(|i| masters.metric(i, "registrar/log/ensemble_size"));
                sizes.into_iter().any(|size| size == wanted).then_some(())
            })
            .expect("the wait should succeed");
    };
    let first = masters.address(0).to_owned();
    for joiner in [1, 2] {
        masters.start_joiner(joiner, &first).expect("the master should join");
        size(&mut masters, joiner as f64 + 1.0);
    }
    masters.end(0, Signal::SIGKILL).expect("the master should exit");
    masters.leader().expect("a new leader should be elected");
    assert_eq!(weight(&masters, 1), Some(2.5));
    // The first master loses its disk, and a new master takes its address.
    masters.lose_disk(0).expect("the work directory should be deleted");
    let others = format!("{},{}", masters.address(1), masters.address(2));
    masters.start_joiner(0, &others).expect("the master should join");
    masters
        .wait("the new master to become a voter, and the lost master to be removed", |masters| {
            let leader = (0..3).find(|i| masters.metric(*i, "master/elected") == Some(1.0))?;
            let votes = masters.metric(0, "registrar/log/recovered") == Some(1.0);
            let size = masters.metric(leader, "registrar/log/ensemble_size");
            (votes && size == Some(3.0)).then_some(())
        })
        .expect("the wait should succeed");
    // After a restart, the new master needs no join flags, because it has the list of masters on its disk.
    masters.end(0, Signal::SIGKILL).expect("the master should exit");
    masters.start(0, &[]).expect("the master should restart");
    let survivor = if masters.leader().expect("a master should be leader") == 1 { 2 } else { 1 };
    masters.end(survivor, Signal::SIGKILL).expect("the master should exit");
    masters.leader().expect("the new master should complete the majority");
    assert_eq!(weight(&masters, 0), Some(2.5));
}

#[test]
fn leader_hands_over_and_removed_master_exits() {
    let mut masters = Masters::found(3).expect("the masters should form a cluster");
    set_weight(&masters, 0, 2.5);
    let order = |masters: &Masters, line: &[&str]| {
        let output = masters.mezzo(line).expect("mezzo should run");
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{complaint}{}", masters.logs());
        complaint.into_owned()
    };
    let first = masters.leader().expect("a master should be leader");
    let said = order(&masters, &["master", "hand-over"]);
    let next = masters
        .wait("another master to become leader", |masters| {
            let leads = |index: usize| masters.metric(index, "master/elected") == Some(1.0);
            (0..3).find(|index| *index != first && leads(*index))
        })
        .expect("the wait should succeed");
    assert_eq!(said, format!("{} is now the leader\n", masters.address(next)));
    // This master is leader, so it must transfer leadership before it can be removed.
    let gone = masters.address(next).to_owned();
    order(&masters, &["master", "leave", &gone]);
    masters
        .wait("the removed master to log its removal", |masters| {
            masters.logs().contains("this master was removed from the cluster").then_some(())
        })
        .expect("the wait should succeed");
    // Wait for the removed master to exit on its own. `end` needs a signal to send, so pass the harmless SIGCONT.
    masters.end(next, Signal::SIGCONT).expect("the master should exit");
    let leader = masters.leader().expect("a remaining master should be leader");
    let output = masters.mezzo(&["masters", "--output", "json"]).expect("mezzo should run");
    let rows: Vec<Value> = serde_json::from_slice(&output.stdout).expect("the JSON should parse");
    let stays = |row: &Value| row["votes"] == true && row["address"] != gone.as_str();
    assert!(rows.len() == 2 && rows.iter().all(stays), "{rows:?}");
    assert_eq!(weight(&masters, leader), Some(2.5));
}

#[test]
fn rejects_inconsistent_cluster_flags_with_reason() {
    let mut masters = Masters::prepare(3).expect("the masters should be set up");
    let cluster = masters.addresses();
    let strangers = masters
        .startup_error(0, &[], &["--hostname", "elsewhere.example", "--initial-cluster", &cluster])
        .expect("the master should refuse to start");
    assert!(strangers.contains("does not name this master"), "{strangers}");
    assert!(strangers.contains("elsewhere.example"), "{strangers}");
    let six = format!("{cluster},127.0.0.1:1,127.0.0.1:2,127.0.0.1:3");
    let too_many = masters
        .startup_error(0, &[], &["--initial-cluster", &six])
        .expect("the master should refuse to start");
    assert!(too_many.contains("lists 6 masters: a cluster can have at most 5"), "{too_many}");
    // `--initial-cluster` cannot grow an existing single-master cluster.
    masters.start(0, &[]).expect("the master should start alone");
    masters.end(0, Signal::SIGTERM).expect("the master should exit");
    let grown = masters
        .startup_error(0, &[], &["--initial-cluster", &cluster])
        .expect("the master should refuse to start");
    assert!(grown.contains("error") && grown.contains("initial members"), "{grown}");
    // The error for an invalid join address shows the expected format.
    let nobody = masters
        .startup_error(1, &["join", "http://x"], &[])
        .expect("the master should refuse to start");
    assert!(nobody.contains("HOST:PORT"), "{nobody}");
}
