//! Attacks by a ZooKeeper client that has no password.

use std::process::Command;
use std::time::Duration;

use mezzo_discovery::Detector;
use mezzo_tests_harness::python;
use mezzo_tests_harness::zookeeper::Ensemble;

use super::election::{start_contender, wait_for_turn};
use super::kazoo::file;
use super::{address, announce, is_order, until};

const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs an action of `intruder.py`, and returns "done" or the name of ZooKeeper's error.
pub(crate) fn intrude(ensemble: &Ensemble, action: &str) -> String {
    let python = python("kazoo-2.11.0", &file("install.sh")).expect("kazoo should be installed");
    let output =
        Command::new(python).arg(file("intruder.py")).arg(ensemble.servers()).arg(action).output();
    let output = output.expect("Python should run");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn election_and_clients_ignore_persistent_nodes() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    assert_eq!(intrude(&ensemble, "plant"), "done");
    let mut master = start_contender(&url, 1);
    wait_for_turn(&mut master, "master 1").await;
    let detector = Detector::parse(&url).expect("the URL should be valid");
    assert_eq!(detector.candidates().await.expect("a master should be listed"), [address(1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn password_protects_path_that_was_open() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let servers = ensemble.servers();
    let impostor = announce(&format!("zk://{servers}/mezzo"), 9, SESSION_TIMEOUT);
    impostor.lead();
    until(impostor.status(), "the impostor is listed", is_order(&[9])).await;

    let master = announce(&format!("zk://mezzo:pw@{servers}/mezzo"), 1, SESSION_TIMEOUT);
    master.follow();
    until(master.status(), "only master 1 is listed", is_order(&[1])).await;
    assert_eq!(intrude(&ensemble, "depose"), "NoAuthError");
    assert_eq!(intrude(&ensemble, "plant"), "NoAuthError");
}

#[tokio::test(flavor = "multi_thread")]
async fn protected_path_cannot_be_replaced_while_no_master_runs() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let master =
        announce(&format!("zk://mezzo:pw@{}/mezzo", ensemble.servers()), 1, SESSION_TIMEOUT);
    master.lead();
    until(master.status(), "master 1 is listed", is_order(&[1])).await;
    master.leave();
    until(master.status(), "no master is listed", is_order(&[])).await;
    assert_eq!(intrude(&ensemble, "remove"), "NotEmptyError");
}
