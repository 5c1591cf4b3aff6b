//! Tests how masters register themselves as znodes, using a single ZooKeeper server.

use std::time::Duration;

use mezzo_discovery::Detector;
use mezzo_tests_harness::zookeeper::Ensemble;

use super::proxy::{Flow, PausableProxy};
use super::{address, announce, is_first_of, is_order, until, wait_for_leader};

const LONG_SESSION: Duration = Duration::from_secs(30);
const SHORT_SESSION: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread")]
async fn raft_leader_is_always_listed_first() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/some/where/mezzo", ensemble.servers());
    let detector = Detector::parse(&url).expect("the URL should be valid");
    let announcers = [1, 2, 3].map(|number| announce(&url, number, LONG_SESSION));

    announcers[0].follow();
    until(announcers[0].status(), "master 1 is listed", is_order(&[1])).await;
    announcers[1].follow();
    until(announcers[0].status(), "masters 1 and 2 are listed", is_order(&[1, 2])).await;

    // The leader creates its znode last, but must still come first in the list of masters.
    announcers[2].lead();
    for announcer in &announcers {
        until(announcer.status(), "master 3 is listed first", is_first_of(3, 3)).await;
    }
    wait_for_leader(&detector, 3).await;

    // Master 2 announces itself as leader while master 3 still claims to lead. Master 2 must be
    // listed first without waiting for master 3 to step down.
    announcers[1].lead();
    until(announcers[0].status(), "master 2 is listed first", |status| {
        is_first_of(2, 3)(status) || is_first_of(2, 2)(status)
    })
    .await;
    announcers[2].follow();
    until(announcers[0].status(), "master 2 is first of three", is_first_of(2, 3)).await;
    wait_for_leader(&detector, 2).await;

    announcers[1].leave();
    until(announcers[0].status(), "master 2 is no longer listed", |status| {
        status.order.as_ref().is_some_and(|order| order.len() == 2)
    })
    .await;

    let [first, _, third] = announcers;
    let status = first.status();
    third.close().await;
    until(status, "only master 1 is listed", is_order(&[1])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hung_leader_loses_its_node() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let proxy = PausableProxy::in_front_of(ensemble.server(0)).await;
    let proxy_url = format!("zk://{}/mezzo", proxy.address);
    let hanging = announce(&proxy_url, 1, SHORT_SESSION);
    let other = announce(&url, 2, LONG_SESSION);
    hanging.lead();
    other.follow();
    until(other.status(), "masters 1 and 2 are listed", is_order(&[1, 2])).await;

    // Stop the traffic without closing the connection. ZooKeeper removes the znode once the session
    // times out.
    proxy.set(Flow::Stopped);
    until(other.status(), "the hung master's node is removed", is_order(&[2])).await;
    let status_after_loss =
        until(hanging.status(), "the hung master notices the lost session", |status| {
            status.order.is_none()
        })
        .await;
    assert!(status_after_loss.problem.is_some());

    // Resume the traffic. No other master became leader in the meantime, so master 1 is listed
    // first again.
    proxy.set(Flow::Open);
    until(other.status(), "master 1 is listed first again", is_first_of(1, 2)).await;
    until(hanging.status(), "master 1 no longer reports a problem", |status| {
        status.problem.is_none()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_leader_does_not_wait_for_old_session_to_expire() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let proxy = PausableProxy::in_front_of(ensemble.server(0)).await;
    let proxy_url = format!("zk://{}/mezzo", proxy.address);
    let dead = announce(&proxy_url, 1, LONG_SESSION);
    let next = announce(&url, 2, LONG_SESSION);
    let detector = Detector::parse(&url).expect("the URL should be valid");

    dead.lead();
    next.follow();
    until(next.status(), "masters 1 and 2 are listed", is_order(&[1, 2])).await;
    wait_for_leader(&detector, 1).await;

    proxy.set(Flow::Stopped);
    let watcher = detector.clone();
    let new_leader =
        tokio::spawn(async move { watcher.wait_for_leader_change(Some(&address(1)), None).await });
    next.lead();
    until(next.status(), "the dead master's node is removed", is_order(&[2])).await;
    wait_for_leader(&detector, 2).await;
    assert_eq!(new_leader.await.expect("the spawned task should not panic"), address(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_master_removes_its_stale_node() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let proxy = PausableProxy::in_front_of(ensemble.server(0)).await;
    let proxy_url = format!("zk://{}/mezzo", proxy.address);
    let killed = announce(&proxy_url, 1, LONG_SESSION);
    let other = announce(&url, 2, LONG_SESSION);

    killed.follow();
    until(killed.status(), "master 1 is listed", is_order(&[1])).await;
    other.follow();
    until(other.status(), "masters 1 and 2 are listed", is_order(&[1, 2])).await;

    proxy.set(Flow::Stopped);
    let restarted = announce(&url, 1, LONG_SESSION);
    restarted.follow();
    until(other.status(), "each master is listed exactly once", is_order(&[2, 1])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_wrong_password_with_reason() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let servers = ensemble.servers();
    let owner_url = format!("zk://mezzo:s3cr@t@{servers}/guarded/mezzo");
    let owner = announce(&owner_url, 1, LONG_SESSION);
    owner.lead();
    until(owner.status(), "master 1 is listed", is_order(&[1])).await;

    let wrong = announce(&format!("zk://mezzo:guess@{servers}/guarded/mezzo"), 2, LONG_SESSION);
    wrong.follow();
    let refused_status =
        until(wrong.status(), "ZooKeeper refuses the master", |status| status.problem.is_some())
            .await;
    let problem = refused_status.problem.expect("the announcer should report a problem");
    assert!(problem.contains("denied user mezzo access to /guarded/mezzo"), "{problem}");
    assert!(!problem.contains("guess"), "{problem}");

    let anonymous = announce(&format!("zk://{servers}/guarded/mezzo"), 3, LONG_SESSION);
    anonymous.lead();
    let refused_status = until(anonymous.status(), "ZooKeeper refuses the master", |status| {
        status.problem.is_some()
    })
    .await;
    let problem = refused_status.problem.expect("the announcer should report a problem");
    assert!(problem.contains("requires a password"), "{problem}");

    // A master with the password can announce itself. Clients find the leader with or without the
    // password, because only writing requires it.
    let second = announce(&owner_url, 4, LONG_SESSION);
    second.follow();
    until(owner.status(), "only the masters with the password are listed", is_order(&[1, 4])).await;
    wait_for_leader(
        &Detector::parse(&format!("zk://{servers}/guarded/mezzo"))
            .expect("the URL should be valid"),
        1,
    )
    .await;
    wait_for_leader(&Detector::parse(&owner_url).expect("the URL should be valid"), 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn early_client_is_notified_of_first_master() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let detector = Detector::parse(&url).expect("the URL should be valid");
    let error = detector.candidates().await.expect_err("no master should be announced yet");
    assert!(error.is_temporary(), "{error}");
    assert!(error.to_string().contains("no master has announced itself"), "{error}");
    let watcher = detector.clone();
    let first_leader = tokio::spawn(async move { watcher.leader_other_than(None).await });
    let announcer = announce(&url, 7, LONG_SESSION);
    announcer.lead();
    assert_eq!(first_leader.await.expect("the spawned task should not panic"), address(7));
}
