//! Masters and clients on real ZooKeeper ensembles of one or three servers. See
//! `mezzo_tests_harness::zookeeper`.
//!
//! | Module | Covers |
//! |---|---|
//! | `announcements` | Master announcements: order, leader changes, lost sessions and connections, passwords |
//! | `ensemble` | An ensemble that loses its leader, its quorum or all servers, and recovers |
//! | `election` | The order in which masters campaign with `--election zookeeper` |
//! | `intruder` | Attacks by a ZooKeeper client that has no password |
//! | `verification` | Agents without certificates, which verify a remote master with the password |
//! | `masters` | Real masters: pymesos during a failover, and the next leader with `--election zookeeper` |
//! | `kazoo` | A client from PyPI that finds the leader as pymesos does |

mod announcements;
mod election;
mod ensemble;
mod intruder;
mod kazoo;
mod masters;
mod proxy;
mod verification;

use std::time::Duration;

use mezzo_discovery::{
    Address, Announcer, AnnouncerSettings, AnnouncerStatus, Detector, ZooKeeperUrl,
};
use mezzo_proto::v1;
use mezzo_tests_harness::scaled_timeout;
use tokio::sync::watch;

/// Returns the info of a fake master. No process needs to listen at its address.
fn master(number: u8) -> v1::MasterInfo {
    let ip = format!("10.0.0.{number}");
    v1::MasterInfo {
        id: format!("master-{number}"),
        ip: u32::from_le_bytes([10, 0, 0, number]),
        port: 5050,
        pid: Some(format!("master@{ip}:5050")),
        hostname: Some(format!("m{number}")),
        version: Some("1.11.0".to_owned()),
        address: Some(v1::Address {
            hostname: Some(format!("m{number}")),
            ip: Some(ip),
            port: 5050,
        }),
        ..v1::MasterInfo::default()
    }
}

fn address(number: u8) -> Address {
    Address::parse(&format!("10.0.0.{number}:5050"), 1).expect("the address should be valid")
}

fn settings(session_timeout: Duration) -> AnnouncerSettings {
    AnnouncerSettings { session_timeout, seed: [1, 2] }
}

fn announce(url: &str, number: u8, session_timeout: Duration) -> Announcer {
    let url = ZooKeeperUrl::parse(url).expect("the URL should be valid");
    Announcer::start(url, &master(number), settings(session_timeout))
}

/// Waits until a master's announcement status matches `predicate`.
async fn until(
    mut status: watch::Receiver<AnnouncerStatus>,
    description: &str,
    predicate: impl Fn(&AnnouncerStatus) -> bool,
) -> AnnouncerStatus {
    let found = {
        let matching = status.wait_for(|current| predicate(current));
        let waited = tokio::time::timeout(scaled_timeout(30), matching).await;
        waited.ok().map(|found| found.expect("the announcer should still be running").clone())
    };
    found.unwrap_or_else(|| panic!("{description}: {:?}", *status.borrow()))
}

/// Returns the masters' addresses in the order in which ZooKeeper lists them.
fn order(status: &AnnouncerStatus) -> Option<Vec<Address>> {
    let entries = status.order.as_ref()?;
    entries.iter().map(|entry| entry.address.clone()).collect()
}

fn is_order(numbers: &'static [u8]) -> impl Fn(&AnnouncerStatus) -> bool {
    move |status| order(status) == Some(numbers.iter().map(|number| address(*number)).collect())
}

/// Returns a predicate that holds if ZooKeeper lists exactly `count` masters, with master `number`
/// first.
fn is_first_of(number: u8, count: usize) -> impl Fn(&AnnouncerStatus) -> bool {
    move |status| {
        order(status).is_some_and(|order| order.len() == count && order[0] == address(number))
    }
}

/// Waits until `detector` reports master `number` as the leader.
async fn wait_for_leader(detector: &Detector, number: u8) {
    let expected = address(number);
    let deadline = tokio::time::Instant::now() + scaled_timeout(30);
    loop {
        let found = detector.candidates().await;
        if found.as_ref().is_ok_and(|found| found[0] == expected) {
            return;
        }

        let current = found.ok().and_then(|found| found.into_iter().next());
        let leader_change = detector.leader_other_than(current.as_ref());
        if tokio::time::timeout_at(deadline, leader_change).await.is_err() {
            panic!("the detector found {current:?} instead of {expected}");
        }
    }
}
