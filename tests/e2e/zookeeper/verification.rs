//! Agents without certificates, which verify a remote master with the masters' password.

use std::time::Duration;

use mezzo_discovery::{Address, Announcer, DetectError, Detector, DetectorSettings, ZooKeeperUrl};
use mezzo_proto::v1;
use mezzo_tests_harness::zookeeper::Ensemble;
use mezzo_tests_harness::{Cluster, Daemon, Options};

use super::intruder::intrude;
use super::{address, announce, is_order, master, settings, until};

const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the master addresses that a client would try if it accepted only verified masters.
async fn verified_candidates(url: &str) -> Result<Vec<Address>, DetectError> {
    let strict = DetectorSettings { accepts_unverified: |_| false, ..DetectorSettings::default() };
    Detector::with_settings(url, strict).expect("the URL should be valid").candidates().await
}

async fn assert_unverified(url: &str) {
    let found = verified_candidates(url).await;
    assert!(matches!(found, Err(DetectError::Unverified { .. })), "{url}: {found:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_password_of_path_verifies_master() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = |credentials: &str| format!("zk://{credentials}{}/mezzo", ensemble.servers());
    let owner = announce(&url("mezzo:first@"), 1, SESSION_TIMEOUT);
    owner.lead();
    until(owner.status(), "master 1 is listed", is_order(&[1])).await;

    let found = verified_candidates(&url("mezzo:first@")).await;
    assert_eq!(found.expect("master 1 should be verified"), [address(1)]);

    // A client with another password, or without a password, must not trust master 1. From that
    // client's view, master 1 could be an attacker who has locked the ZooKeeper path under the
    // masters' user name.
    assert_unverified(&url("mezzo:second@")).await;
    assert_unverified(&url("")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_or_read_only_path_verifies_no_master() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let servers = ensemble.servers();
    let impostor = announce(&format!("zk://{servers}/mezzo"), 9, SESSION_TIMEOUT);
    impostor.lead();
    until(impostor.status(), "the impostor is listed", is_order(&[9])).await;
    let url = format!("zk://mezzo:pw@{servers}/mezzo");
    assert_unverified(&url).await;
    assert_eq!(intrude(&ensemble, "seal"), "done");
    assert_unverified(&url).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_contacts_unverified_remote_master_only_with_insecure_flag() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    // Use a multicast address. It is never local, so the agent treats the master as remote. A TCP
    // connection to such an address fails without sending a packet.
    let remote = v1::Address { hostname: None, ip: Some("233.252.0.9".to_owned()), port: 5050 };
    let info = v1::MasterInfo { address: Some(remote), ..master(9) };
    let zookeeper_url = ZooKeeperUrl::parse(&url).expect("the URL should be valid");
    let impostor = Announcer::start(zookeeper_url, &info, settings(SESSION_TIMEOUT));
    impostor.lead();
    until(impostor.status(), "the impostor is listed", |status| {
        status.order.as_ref().is_some_and(|order| !order.is_empty())
    })
    .await;

    for is_insecure in [false, true] {
        let mut cluster =
            Cluster::prepare(Options::default()).expect("the cluster should be set up");
        cluster.set_master(&url);
        if is_insecure {
            cluster.set_agent_flags(&["--insecure"]);
        }
        cluster.start_agent_alone().expect("the agent should start");

        let has_tried = |cluster: &Cluster| {
            (cluster.count_log_lines(Daemon::Agent, "could not find the leading master yet") > 0)
                .then_some(())
        };
        cluster
            .wait("the agent to look for the leader", has_tried)
            .expect("the wait should succeed");
        let has_logged = |text: &str| cluster.count_log_lines(Daemon::Agent, text) > 0;
        assert_eq!(has_logged("the master at 233.252.0.9:5050"), is_insecure, "{}", cluster.logs());
        assert_eq!(has_logged("may be an impostor"), !is_insecure, "{}", cluster.logs());
    }
}
