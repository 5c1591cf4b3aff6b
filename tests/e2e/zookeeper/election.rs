//! Tests the order in which masters may start a raft election with `--election zookeeper`.

use std::time::Duration;

use mezzo_discovery::{Contender, ElectionSettings, RaftView, ZooKeeperUrl};
use mezzo_tests_harness::scaled_timeout;
use mezzo_tests_harness::zookeeper::Ensemble;

use super::{is_order, master, settings, until};

const SESSION_TIMEOUT: Duration = Duration::from_secs(30);
const ELECTION: ElectionSettings =
    ElectionSettings { campaign: Duration::from_secs(60), settle: Duration::from_millis(50) };

pub(crate) fn start_contender(url: &str, number: u8) -> Contender {
    let url = ZooKeeperUrl::parse(url).expect("the URL should be valid");
    Contender::start(url, &master(number), settings(SESSION_TIMEOUT), ELECTION)
}

pub(crate) async fn wait_for_turn(contender: &mut Contender, name: &str) {
    let turn = tokio::time::timeout(scaled_timeout(30), contender.wait_for_turn()).await;
    turn.unwrap_or_else(|_| {
        panic!("{name} was not allowed to campaign in time: {:?}", *contender.status().borrow())
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn first_master_campaigns_and_yields_after_losing() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let mut first = start_contender(&url, 1);
    until(first.status(), "master 1 is listed", is_order(&[1])).await;
    let mut second = start_contender(&url, 2);
    until(first.status(), "master 2 is listed", is_order(&[1, 2])).await;
    let third = start_contender(&url, 3);
    until(first.status(), "master 3 is listed", is_order(&[1, 2, 3])).await;

    wait_for_turn(&mut first, "master 1").await;
    first.report_raft_view(RaftView::Campaigning);
    first.report_raft_view(RaftView::Leaderless);
    until(third.status(), "master 1 has moved to the end of the list", is_order(&[2, 3, 1])).await;
    wait_for_turn(&mut second, "master 2").await;
    second.report_raft_view(RaftView::Campaigning);
    second.report_raft_view(RaftView::Leading);
    first.report_raft_view(RaftView::Following);
    third.report_raft_view(RaftView::Following);

    // The leader shuts down. Its znode is removed immediately, so the next master in the list may
    // start an election.
    second.close().await;
    until(first.status(), "master 2 is no longer listed", is_order(&[3, 1])).await;
    let mut third = third;
    third.report_raft_view(RaftView::Leaderless);
    wait_for_turn(&mut third, "master 3").await;
}
