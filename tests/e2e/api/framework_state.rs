//! The key-value store and the leases that the masters keep for frameworks.

use std::time::Duration;

use mezzo_sdk::state::{BATCH_BYTES_MAX, Batch, Election, Lease, Namespace, Role, StateError};
use mezzo_sdk::{Credential, Framework, Master, Scheduler, Transport};
use mezzo_tests_harness::{Masters, scaled_timeout};
use nix::sys::signal::Signal;

use crate::api::http::{JSON, request_to};
use crate::images::succeeded;
use crate::security::access::Keys;

/// A lifetime that outlasts every test.
const LONG: Duration = Duration::from_secs(3600);

fn single_master(flags: &[&str]) -> Masters {
    let mut masters = Masters::prepare(1).expect("the master should be set up");
    masters.start(0, flags).expect("the master should start");
    masters
}

async fn connect(masters: &Masters) -> Namespace {
    Master::connect(&masters.addresses()).await.expect("a master should answer").namespace("shop")
}

async fn win(election: &mut Election) -> Lease {
    match election.next().await.expect("the candidate should be admitted") {
        Role::Leader(lease) => lease,
        role => panic!("the candidate should lead: {role:?}"),
    }
}

async fn keys(namespace: &Namespace) -> Vec<String> {
    let entries = namespace.list("").await.expect("the keys should be listed");
    entries.into_iter().map(|entry| entry.key).collect()
}

fn create(key: &str) -> Batch {
    Batch::new().put_if(key, "value", 0)
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_and_writes_survive_killed_and_frozen_leaders() {
    let mut masters = Masters::bootstrap(3).expect("the masters should start");
    let lease = win(&mut connect(&masters).await.election("first:1", LONG)).await;

    let mut version = 0;
    for signal in [Signal::SIGKILL, Signal::SIGSTOP] {
        let leader = masters.leader().expect("a master should be leader");
        for round in 0..6 {
            // Each write names the previous version, so a lost or repeated write ends in a
            // conflict.
            let lease = lease.clone();
            let batch = Batch::new().put_if("counter", "", version);
            let write = tokio::spawn(async move { lease.write(batch).await });
            match (round, signal) {
                (3, Signal::SIGKILL) => masters.signal_and_wait(leader, signal),
                (3, _) => masters.signal(leader, signal),
                _ => Ok(()),
            }
            .expect("the signal should be sent");
            version = write.await.unwrap().expect("the write should be applied once");
        }

        if signal == Signal::SIGKILL {
            masters.start_founder(leader).expect("the master should restart");
        }
    }

    assert_eq!(lease.holder().await.unwrap().unwrap().address, "first:1");
}

#[tokio::test(flavor = "multi_thread")]
async fn release_wakes_standby_and_fences_writes_and_subscriptions() {
    let masters = single_master(&[]);
    let namespace = connect(&masters).await;
    let old = win(&mut namespace.election("first:1", LONG)).await;
    let framework = Framework::new("shop", "nobody").failover_timeout(LONG);
    let scheduler = Scheduler::new(masters.addresses(), framework.clone());
    let (calls, mut old_events) = scheduler.lease(&old).start().await.unwrap();

    let mut standby = namespace.election("second:1", LONG);
    assert!(matches!(standby.next().await, Ok(Role::Standby { leader }) if leader == "first:1"));

    // The timeout is shorter than the time after which the master ends a wait by itself.
    let takeover = tokio::time::timeout(Duration::from_secs(25), win(&mut standby));
    let (new, ()) = tokio::join!(takeover, async {
        for key in ["a", "b", "c"] {
            old.write(create(key)).await.expect("the holder should write");
        }
        old.release().await.expect("the lease should be released");
    });
    let new = new.expect("the release should wake the standby");

    assert!(matches!(old.write(create("late")).await, Err(StateError::Fenced { .. })));
    assert_eq!(keys(&new).await, ["a", "b", "c"]);
    let ended = async { while old_events.next().await.is_ok() {} };
    tokio::time::timeout(scaled_timeout(60), ended).await.expect("the subscription should end");

    let scheduler = Scheduler::new(masters.addresses(), framework.id(&calls.framework_id().value));
    let (calls, _events) = scheduler.clone().lease(&new).start().await.unwrap();

    for transport in [Transport::Grpc, Transport::HttpJson] {
        let refusal = scheduler.clone().transport(transport).lease(&old).start().await.unwrap_err();
        assert!(refusal.to_string().contains("lease has ended"), "{refusal}");
    }
    calls.teardown().await.expect("the new leader should still be subscribed");
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_renews_itself_and_expires_after_its_holder_is_gone() {
    let masters = single_master(&[]);
    let namespace = connect(&masters).await;
    let lease = win(&mut namespace.election("first:1", scaled_timeout(5))).await;
    let mut standby = namespace.election("second:1", LONG);
    assert!(matches!(standby.next().await, Ok(Role::Standby { .. })));
    tokio::time::timeout(scaled_timeout(7), standby.next())
        .await
        .expect_err("the lease should outlive its lifetime");
    drop(lease);
    win(&mut standby).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_returns_keys_and_voids_leases_and_versions() {
    let mut masters = single_master(&[]);
    let namespace = connect(&masters).await;
    let old = win(&mut namespace.election("first:1", scaled_timeout(8))).await;
    old.write(create("kept")).await.unwrap();
    let work_dir = masters.work_dir(0).display().to_string();
    let file = format!("{work_dir}.backup");
    succeeded(&masters.mezzo(&["log", "backup", &file]).unwrap());
    let lost_version = old.write(create("lost")).await.unwrap();

    masters.signal_and_wait(0, Signal::SIGKILL).unwrap();
    masters.lose_disk(0).unwrap();
    succeeded(&masters.mezzo(&["log", "restore", &file, "--work-dir", &work_dir]).unwrap());
    masters.start(0, &[]).expect("the restored master should start");
    assert!(matches!(old.get("kept").await, Err(StateError::Fenced { .. })));
    old.lost().await;
    let new = win(&mut namespace.election("second:1", LONG)).await;
    assert!(new.epoch() > lost_version);
    assert_eq!(keys(&new).await, ["kept"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn largest_batch_survives_restart_and_is_listed_in_pages() {
    let mut masters = single_master(&[]);
    let lease = win(&mut connect(&masters).await.election("first:1", LONG)).await;

    let apps = Vec::from_iter((0..10_000).map(|app| format!("apps/{app:05}")));
    let batch = apps.iter().fold(Batch::new(), |batch, key| batch.put(key, vec![7; 596]));
    assert!(BATCH_BYTES_MAX - batch.bytes() < 100);

    let refusal = lease.write(batch.clone().put("more", vec![7; 2 << 20])).await.unwrap_err();
    assert!(refusal.is_too_large(), "{refusal}");

    lease.write(batch).await.expect("the batch should fit");
    masters.signal_and_wait(0, Signal::SIGKILL).unwrap();
    masters.start(0, &[]).expect("the master should restart");
    assert_eq!(keys(&lease).await, apps);
    assert!(masters.metric(0, "registrar/framework_state_bytes") > Some(6e6));
}

#[tokio::test(flavor = "multi_thread")]
async fn principals_have_separate_namespaces_and_need_permission() {
    let files = Keys::new();
    let acls = r#"--acls={"store_state": [{"principals": {"type": "NONE"}, "namespaces": {"values": ["closed"]}}]}"#;
    let masters = single_master(&[&files.flag("credentials", "known"), acls]);
    for (principal, secret) in [("bob", "hunter2"), ("agent", "a1")] {
        let master = Master::connect_as(
            Credential::new(principal, secret),
            Transport::Grpc,
            masters.address(0),
        )
        .await
        .unwrap();

        let lease = win(&mut master.namespace("shop").election(principal, LONG)).await;
        lease.write(create(principal)).await.unwrap();
        assert_eq!(keys(&lease).await, [principal]);

        let refusal = master.namespace("closed").get("key").await.unwrap_err();
        assert!(refusal.to_string().contains("store_state"), "{refusal}");
    }
}

#[test]
fn json_write_is_listed() {
    let mut masters = single_master(&[]);
    let post = |masters: &Masters, call: &str| {
        let response =
            request_to(masters.address(0), "POST", "/api/v1/state", &[JSON], call.as_bytes());
        (response.code, response.body())
    };
    let write = r#"{"namespace": "shop", "write": {"changes": [{"key": "a", "value": "aGk="}]}}"#;
    masters.leader().expect("the master should lead");
    masters.wait("the write", |masters| (post(masters, write).0 == 200).then_some(())).unwrap();
    let (_, text) = post(&masters, r#"{"namespace": "shop", "list": {}}"#);
    assert_eq!(text, r#"{"entries":[{"key":"a","value":"aGk=","version":1}]}"#);
}
