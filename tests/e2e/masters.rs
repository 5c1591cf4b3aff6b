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
        let location = answer.header("location").expect("where the leader is");
        let rest = location.strip_prefix("//").expect("without a scheme");
        let (leader, path) = rest.split_once('/').expect("with the path");
        assert_eq!(path, "api/v1");
        address = leader.to_owned();
    }
    panic!("the masters send callers in circles: {}", masters.logs())
}

pub(crate) fn set_weight(masters: &Masters, asked: usize, weight: f64) {
    let order = json!({ "type": "UPDATE_WEIGHTS", "update_weights": {
        "weight_infos": [{ "role": "eng", "weight": weight }] } });
    assert_eq!(call(masters, asked, &order), (200, String::new()), "{}", masters.logs());
}

pub(crate) fn weight(masters: &Masters, asked: usize) -> Option<f64> {
    let (code, body) = call(masters, asked, &json!({ "type": "GET_WEIGHTS" }));
    assert_eq!(code, 200, "{body}");
    let answer: Value = serde_json::from_str(&body).expect("JSON");
    answer["get_weights"]["weight_infos"][0]["weight"].as_f64()
}

#[test]
fn three_masters_survive_leader_loss_and_redirect_to_leader() {
    let mut masters = Masters::found(3).expect("three masters");
    for round in 1..=3 {
        let leader = masters.leader().expect("a leader");
        let other = (leader + 1) % 3;
        set_weight(&masters, other, f64::from(round) + 0.5);
        masters.end(leader, Signal::SIGKILL).expect("kills");
        masters.leader().expect("the next one");
        assert_eq!(weight(&masters, other), Some(f64::from(round) + 0.5));
        masters.start_founder(leader).expect("starts again");
    }
    // A graceful shutdown loses nothing either.
    let leader = masters.leader().expect("a leader");
    masters.end(leader, Signal::SIGTERM).expect("ends");
    masters.leader().expect("the next one");
    assert_eq!(weight(&masters, (leader + 2) % 3), Some(3.5));
}

#[test]
fn five_masters_survive_two_simultaneous_failures() {
    let mut masters = Masters::found(5).expect("five masters");
    let leader = masters.leader().expect("a leader");
    // Kill both masters before either failure can be detected.
    masters.signal((leader + 1) % 5, Signal::SIGKILL).expect("kills");
    masters.end(leader, Signal::SIGKILL).expect("kills");
    let next = masters.leader().expect("three are a majority");
    set_weight(&masters, next, 2.5);
    assert_eq!(weight(&masters, next), Some(2.5));
}

#[test]
fn minority_rejects_calls_and_keeps_data() {
    let mut masters = Masters::found(3).expect("three masters");
    set_weight(&masters, 0, 2.5);
    let last = masters.address(2).to_owned();
    let stale = |call: &str| {
        let body = json!({ "type": call }).to_string();
        request_to(&last, "POST", "/api/v1?stale", &[JSON], body.as_bytes())
    };
    let knows = || stale("GET_ROLES").body().contains(r#""name":"eng","weight":2.5"#);
    // A follower learns of a commit slightly later.
    masters.wait("the last one to hear of it", |_| knows().then_some(())).expect("hears");
    masters.end(0, Signal::SIGKILL).expect("kills");
    masters.end(1, Signal::SIGKILL).expect("kills");
    masters
        .wait("the last one to know of no leader", |masters| {
            let answer = request_to(masters.address(2), "GET", "/redirect", &[], b"");
            (answer.code == 503).then_some(())
        })
        .expect("it gives up");
    let (code, body) = call(&masters, 2, &json!({ "type": "GET_WEIGHTS" }));
    assert_eq!((code, body.as_str()), (503, "No leader elected\n"));
    let said = crate::access::said(&masters.mezzo(&["masters"]).expect("runs"));
    assert!(said.contains("no leader: 2 of 3 masters do not respond"), "{said}");
    assert!(said.contains(masters.address(0)) && !said.contains(masters.address(2)), "{said}");
    let health = request_to(masters.address(2), "GET", "/health", &[], b"");
    assert_eq!(health.code, 200);
    // Clients that accept stale data can still read.
    assert_eq!(stale("GET_ROLES").header("mezzo-stale"), Some("true"));
    assert!(knows(), "{}", masters.logs());
    assert_eq!(stale("GET_MASTER").code, 400, "that is the leader's to say");
    masters.start_founder(0).expect("comes back");
    masters.leader().expect("two are a majority");
    assert_eq!(weight(&masters, 2), Some(2.5));
}

#[test]
fn masters_join_and_replace_lost_member() {
    let mut masters = Masters::prepare(3).expect("room for three");
    masters.start(0, &[]).expect("starts alone");
    set_weight(&masters, 0, 2.5);
    let size = |masters: &mut Masters, wanted: f64| {
        masters
            .wait("the group to have its size", |masters| {
                let sizes = (0..3).filter_map(|i| masters.metric(i, "registrar/log/ensemble_size"));
                sizes.into_iter().any(|size| size == wanted).then_some(())
            })
            .expect("the size");
    };
    let first = masters.address(0).to_owned();
    for joiner in [1, 2] {
        masters.start_joiner(joiner, &first).expect("joins");
        size(&mut masters, joiner as f64 + 1.0);
    }
    masters.end(0, Signal::SIGKILL).expect("kills the founder");
    masters.leader().expect("the next one");
    assert_eq!(weight(&masters, 1), Some(2.5));
    // The first master loses its disk, and a new master takes its address.
    masters.lose_disk(0).expect("loses it");
    let others = format!("{},{}", masters.address(1), masters.address(2));
    masters.start_joiner(0, &others).expect("joins");
    masters
        .wait("the newcomer to have its vote, and the lost one to be out", |masters| {
            let leader = (0..3).find(|i| masters.metric(*i, "master/elected") == Some(1.0))?;
            let votes = masters.metric(0, "registrar/log/recovered") == Some(1.0);
            let size = masters.metric(leader, "registrar/log/ensemble_size");
            (votes && size == Some(3.0)).then_some(())
        })
        .expect("three again");
    // The new master rejoins without flags, using the membership on its disk.
    masters.end(0, Signal::SIGKILL).expect("kills it");
    masters.start(0, &[]).expect("starts again");
    let survivor = if masters.leader().expect("a leader") == 1 { 2 } else { 1 };
    masters.end(survivor, Signal::SIGKILL).expect("kills another");
    masters.leader().expect("the newcomer makes the majority");
    assert_eq!(weight(&masters, 0), Some(2.5));
}

#[test]
fn leader_hands_over_and_removed_master_exits() {
    let mut masters = Masters::found(3).expect("three masters");
    set_weight(&masters, 0, 2.5);
    let order = |masters: &Masters, line: &[&str]| {
        let output = masters.mezzo(line).expect("runs");
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{complaint}{}", masters.logs());
        complaint.into_owned()
    };
    let first = masters.leader().expect("a leader");
    let said = order(&masters, &["master", "hand-over"]);
    let next = masters
        .wait("another one to lead", |masters| {
            let leads = |index: usize| masters.metric(index, "master/elected") == Some(1.0);
            (0..3).find(|index| *index != first && leads(*index))
        })
        .expect("another one leads");
    assert_eq!(said, format!("{} is now the leader\n", masters.address(next)));
    // This master is leader, so it must transfer leadership before it can be removed.
    let gone = masters.address(next).to_owned();
    order(&masters, &["master", "leave", &gone]);
    masters
        .wait("the one that left to say so", |masters| {
            masters.logs().contains("this master was removed from the cluster").then_some(())
        })
        .expect("it is told");
    // Use SIGCONT, which terminates nothing, to wait for the removed master to exit on its own.
    masters.end(next, Signal::SIGCONT).expect("ends");
    let leader = masters.leader().expect("one of the two");
    let output = masters.mezzo(&["masters", "--output", "json"]).expect("runs");
    let rows: Vec<Value> = serde_json::from_slice(&output.stdout).expect("JSON");
    let stays = |row: &Value| row["votes"] == true && row["address"] != gone.as_str();
    assert!(rows.len() == 2 && rows.iter().all(stays), "{rows:?}");
    assert_eq!(weight(&masters, leader), Some(2.5));
}

#[test]
fn rejects_inconsistent_cluster_flags_with_reason() {
    let mut masters = Masters::prepare(3).expect("room for three");
    let cluster = masters.addresses();
    let strangers = masters
        .complaint(0, &[], &["--hostname", "elsewhere.example", "--initial-cluster", &cluster])
        .expect("refused");
    assert!(strangers.contains("does not name this master"), "{strangers}");
    assert!(strangers.contains("elsewhere.example"), "{strangers}");
    // `--initial-cluster` cannot grow an existing single-master cluster.
    masters.start(0, &[]).expect("starts alone");
    masters.end(0, Signal::SIGTERM).expect("ends");
    let grown = masters.complaint(0, &[], &["--initial-cluster", &cluster]).expect("refused");
    assert!(grown.contains("error") && grown.contains("founde"), "{grown}");
    // The error for an invalid join address shows the expected format.
    let nobody = masters.complaint(1, &["join", "http://x"], &[]).expect("refused");
    assert!(nobody.contains("HOST:PORT"), "{nobody}");
}
