//! Tests master discovery while ZooKeeper servers fail and come back.

use std::time::Duration;

use mezzo_discovery::{Announcer, Detector};
use mezzo_tests_harness::zookeeper::Ensemble;
use nix::sys::signal::Signal;

use super::{address, announce, is_first_of, until, wait_for_leader};

async fn announce_two_masters(
    url: &str,
    session_timeout: Duration,
) -> (Announcer, Announcer, Detector) {
    let leader = announce(url, 1, session_timeout);
    let follower = announce(url, 2, session_timeout);
    leader.lead();
    until(leader.status(), "master 1 is listed as leader", is_first_of(1, 1)).await;
    follower.follow();
    until(leader.status(), "both masters are listed", is_first_of(1, 2)).await;
    let detector = Detector::parse(url).expect("the URL should be valid");
    wait_for_leader(&detector, 1).await;
    (leader, follower, detector)
}

#[tokio::test(flavor = "multi_thread")]
async fn announcements_survive_server_restart() {
    let mut ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let (leader, follower, detector) = announce_two_masters(&url, Duration::from_secs(60)).await;

    ensemble.kill(0).expect("the ZooKeeper server should be killed");
    for announcer in [&leader, &follower] {
        until(announcer.status(), "the master notices that ZooKeeper is down", |status| {
            status.order.is_none()
        })
        .await;
    }
    let candidates = detector.candidates().await.expect("the detector should return masters");
    assert_eq!(
        candidates,
        [address(1), address(2)],
        "the last known masters should be used while ZooKeeper is down"
    );

    ensemble.launch(0).expect("the ZooKeeper server should start");
    ensemble.wait_until_ready().expect("ZooKeeper should become ready");
    for announcer in [&leader, &follower] {
        until(announcer.status(), "the masters are listed again", is_first_of(1, 2)).await;
    }
    wait_for_leader(&detector, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn announcements_survive_loss_of_ensemble_leader_and_quorum() {
    let mut ensemble = Ensemble::start(3).expect("ZooKeeper should start");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let (leader, follower, detector) = announce_two_masters(&url, Duration::from_secs(20)).await;

    let order = ensemble.leader_first().expect("one ZooKeeper server should be leader");
    ensemble.kill(order[0]).expect("the ZooKeeper server should be killed");
    ensemble.wait_until_ready().expect("ZooKeeper should become ready");
    for announcer in [&leader, &follower] {
        until(
            announcer.status(),
            "the masters are listed with two of three servers up",
            |status| status.problem.is_none() && is_first_of(1, 2)(status),
        )
        .await;
    }

    // Master 2 takes over as leader while one ZooKeeper server is down.
    follower.lead();
    leader.follow();
    until(leader.status(), "master 2 is listed first", is_first_of(2, 2)).await;
    wait_for_leader(&detector, 2).await;

    // The loss of a second server ends the quorum. The detector keeps the last known leader.
    let remaining = ensemble.leader_first().expect("one ZooKeeper server should be leader");
    let remaining = remaining
        .into_iter()
        .find(|server| *server != order[0])
        .expect("a second server should be left");
    ensemble.kill(remaining).expect("the ZooKeeper server should be killed");
    for announcer in [&leader, &follower] {
        let status_after_loss = until(
            announcer.status(),
            "the master notices that ZooKeeper has no quorum",
            |status| status.order.is_none(),
        )
        .await;
        assert!(status_after_loss.problem.is_some());
    }
    assert_eq!(
        detector.candidates().await.expect("the detector should return masters")[0],
        address(2)
    );

    for server in [order[0], remaining] {
        ensemble.launch(server).expect("the ZooKeeper server should start");
    }
    ensemble.wait_until_ready().expect("ZooKeeper should become ready");
    for announcer in [&leader, &follower] {
        until(announcer.status(), "the masters are listed again", is_first_of(2, 2)).await;
    }
    wait_for_leader(&detector, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_is_first_again_after_all_sessions_expire() {
    let mut ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let (leader, follower, detector) = announce_two_masters(&url, Duration::from_secs(2)).await;

    // Pause the ZooKeeper server. Each master's ZooKeeper client gets no responses, and treats its
    // session as expired.
    ensemble.signal(0, Signal::SIGSTOP).expect("the signal should be sent");
    for announcer in [&leader, &follower] {
        until(announcer.status(), "the master's session expires", |status| {
            status.problem.as_deref().is_some_and(|problem| problem.contains("no server answers"))
        })
        .await;
    }
    assert_eq!(
        detector.candidates().await.expect("the detector should return masters")[0],
        address(1)
    );

    // Resume the ZooKeeper server and restart it, so that the masters have to reconnect to a new
    // server process.
    ensemble.signal(0, Signal::SIGCONT).expect("the signal should be sent");
    ensemble.kill(0).expect("the ZooKeeper server should be killed");
    ensemble.launch(0).expect("the ZooKeeper server should start");
    ensemble.wait_until_ready().expect("ZooKeeper should become ready");
    for announcer in [&leader, &follower] {
        until(announcer.status(), "the masters are announced again", is_first_of(1, 2)).await;
    }
    wait_for_leader(&detector, 1).await;
}
