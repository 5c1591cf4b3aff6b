//! What masters announce on a single server.

use std::time::Duration;

use mezzo_replicated_log_election::Detector;
use mezzo_tests::zookeeper::Ensemble;

use crate::valve::{Flow, Valve};
use crate::{address, announce, finds, is_order, leads, until};

const LONG: Duration = Duration::from_secs(30);
const SHORT: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread")]
async fn the_raft_leader_is_first_and_a_new_one_comes_before_all() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper");
    let url = format!("zk://{}/some/where/mezzo", ensemble.servers());
    let detector = Detector::parse(&url).expect("a url");
    let boards = [1, 2, 3].map(|number| announce(&url, number, LONG));
    boards[0].follow();
    until(boards[0].status(), "the first", is_order(&[1])).await;
    boards[1].follow();
    until(boards[0].status(), "the second", is_order(&[1, 2])).await;
    // The leader announces itself last, and is first all the same.
    boards[2].lead();
    for board in &boards {
        until(board.status(), "3 leads", leads(3, 3)).await;
    }
    finds(&detector, 3).await;
    // The lead goes to another one, which does not wait for the former leader to hear of it.
    boards[1].lead();
    until(boards[0].status(), "2 leads", |status| leads(2, 3)(status) || leads(2, 2)(status)).await;
    boards[2].follow();
    until(boards[0].status(), "2 leads, all are there", leads(2, 3)).await;
    finds(&detector, 2).await;
    boards[1].leave();
    until(boards[0].status(), "2 has left", |status| {
        status.order.as_ref().is_some_and(|order| order.len() == 2)
    })
    .await;
    let [first, _, third] = boards;
    let status = first.status();
    third.close().await;
    until(status, "3 has ended", is_order(&[1])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_machine_hangs_loses_its_node_to_the_next() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let valve = Valve::before(ensemble.server(0)).await;
    let through = format!("zk://{}/mezzo", valve.address);
    let (hanging, other) = (announce(&through, 1, SHORT), announce(&url, 2, LONG));
    hanging.lead();
    other.follow();
    until(other.status(), "both are there", is_order(&[1, 2])).await;
    // Its session ends only when ZooKeeper has not heard of it for the session's time.
    valve.set(Flow::Stopped);
    until(other.status(), "its node is gone", is_order(&[2])).await;
    let lost = until(hanging.status(), "it knows", |status| status.order.is_none()).await;
    assert!(lost.problem.is_some());
    // Nobody else led meanwhile: it is first again, before the one that was there all the time.
    valve.set(Flow::Open);
    until(other.status(), "it is first again", leads(1, 2)).await;
    until(hanging.status(), "and knows", |status| status.problem.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_does_not_wait_for_the_session_of_a_dead_one() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let valve = Valve::before(ensemble.server(0)).await;
    let through = format!("zk://{}/mezzo", valve.address);
    let (dead, next) = (announce(&through, 1, LONG), announce(&url, 2, LONG));
    let detector = Detector::parse(&url).expect("a url");
    dead.lead();
    next.follow();
    until(next.status(), "both are there", is_order(&[1, 2])).await;
    finds(&detector, 1).await;
    valve.set(Flow::Stopped);
    let moved = detector.clone();
    let moved = tokio::spawn(async move { moved.moved(Some(&address(1)), None).await });
    next.lead();
    until(next.status(), "the dead one's node is gone", is_order(&[2])).await;
    finds(&detector, 2).await;
    assert_eq!(moved.await.expect("no panic"), address(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_starts_again_removes_the_node_of_its_former_life() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let valve = Valve::before(ensemble.server(0)).await;
    let through = format!("zk://{}/mezzo", valve.address);
    let (killed, other) = (announce(&through, 1, LONG), announce(&url, 2, LONG));
    killed.follow();
    until(killed.status(), "it is there", is_order(&[1])).await;
    other.follow();
    until(other.status(), "both are there", is_order(&[1, 2])).await;
    valve.set(Flow::Stopped);
    let again = announce(&url, 1, LONG);
    again.follow();
    until(other.status(), "one node of each", is_order(&[2, 1])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_password_is_refused_with_a_sentence() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper");
    let servers = ensemble.servers();
    let right = format!("zk://mezzo:s3cr@t@{servers}/guarded/mezzo");
    let owner = announce(&right, 1, LONG);
    owner.lead();
    until(owner.status(), "it is there", is_order(&[1])).await;

    let wrong = announce(&format!("zk://mezzo:guess@{servers}/guarded/mezzo"), 2, LONG);
    wrong.follow();
    let refused = until(wrong.status(), "refused", |status| status.problem.is_some()).await;
    let problem = refused.problem.expect("a problem");
    assert!(problem.contains("/guarded/mezzo is denied for mezzo"), "{problem}");
    assert!(!problem.contains("guess"), "{problem}");

    let nobody = announce(&format!("zk://{servers}/guarded/mezzo"), 3, LONG);
    nobody.lead();
    let refused = until(nobody.status(), "refused", |status| status.problem.is_some()).await;
    let problem = refused.problem.expect("a problem");
    assert!(problem.contains("requires a password"), "{problem}");

    // Whoever has it may, and everybody may read.
    let second = announce(&right, 4, LONG);
    second.follow();
    until(owner.status(), "those with the password", is_order(&[1, 4])).await;
    finds(&Detector::parse(&format!("zk://{servers}/guarded/mezzo")).expect("a url"), 1).await;
    finds(&Detector::parse(&right).expect("a url"), 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_comes_before_the_masters_hears_of_the_first() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let detector = Detector::parse(&url).expect("a url");
    let error = detector.candidates().await.expect_err("nobody is there");
    assert!(error.is_temporary(), "{error}");
    assert!(error.to_string().contains("no master has announced itself"), "{error}");
    let waiting = detector.clone();
    let waiting = tokio::spawn(async move { waiting.leader_other_than(None).await });
    let board = announce(&url, 7, LONG);
    board.lead();
    assert_eq!(waiting.await.expect("no panic"), address(7));
}
