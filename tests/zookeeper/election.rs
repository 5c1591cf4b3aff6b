//! Tests the order in which masters may start a raft election with `--election zookeeper`.

use std::time::Duration;

use mezzo_replicated_log_election::{Contender, ElectionSettings, RaftView, ZooKeeperUrl};
use mezzo_tests::scaled_timeout;
use mezzo_tests::zookeeper::Ensemble;

use crate::{is_order, master, settings, until};

const SESSION: Duration = Duration::from_secs(30);
const ELECTION: ElectionSettings =
    ElectionSettings { campaign: Duration::from_secs(60), settle: Duration::from_millis(50) };

pub(crate) fn compete(url: &str, number: u8) -> Contender {
    let url = ZooKeeperUrl::parse(url).expect("the URL should be valid");
    Contender::start(url, &master(number), settings(SESSION), ELECTION)
}

pub(crate) async fn wait_for_turn(contender: &mut Contender, who: &str) {
    let turn = tokio::time::timeout(scaled_timeout(30), contender.turn()).await;
    turn.unwrap_or_else(|_| {
        panic!("{who} was not allowed to campaign in time: {:?}", *contender.status().borrow())
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn first_master_campaigns_and_yields_after_losing() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let mut first = compete(&url, 1);
    until(first.status(), "master 1 is listed", is_order(&[1])).await;
    let mut second = compete(&url, 2);
    until(first.status(), "master 2 is listed", is_order(&[1, 2])).await;
    let third = compete(&url, 3);
    until(first.status(), "master 3 is listed", is_order(&[1, 2, 3])).await;

    wait_for_turn(&mut first, "master 1").await;
    first.raft(RaftView::Campaigning);
    first.raft(RaftView::Leaderless);
    until(third.status(), "master 1 has moved to the end of the list", is_order(&[2, 3, 1])).await;
    wait_for_turn(&mut second, "master 2").await;
    second.raft(RaftView::Campaigning);
    second.raft(RaftView::Leading);
    first.raft(RaftView::Following);
    third.raft(RaftView::Following);

    // The leader shuts down. Its znode is removed immediately, so the next master in the list may start an election.
    second.close().await;
    until(first.status(), "master 2 is no longer listed", is_order(&[3, 1])).await;
    let mut third = third;
    third.raft(RaftView::Leaderless);
    wait_for_turn(&mut third, "master 3").await;
}
