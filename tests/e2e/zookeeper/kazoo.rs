//! Finds the leader with kazoo from PyPI, the ZooKeeper client that pymesos uses.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use mezzo_tests_harness::python;
use mezzo_tests_harness::zookeeper::Ensemble;

use super::{announce, is_first_of, is_order, until};

pub(crate) fn file(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "zookeeper", name].iter().collect()
}

/// Returns the leader's address and node content, as kazoo finds them.
fn leader(servers: &str, path: &str) -> (String, String) {
    let python = python("kazoo-2.11.0", &file("install.sh")).expect("kazoo should be installed");
    let output = Command::new(python).arg(file("leader.py")).args([servers, path]).output();
    let output = output.expect("Python should run");
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{out}{err}");
    let mut lines = out.lines().map(str::to_owned);
    (
        lines.next().expect("kazoo should print an address"),
        lines.next().expect("kazoo should print the node"),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn mesos_client_finds_current_and_next_leader() {
    let ensemble = Ensemble::start(3).expect("ZooKeeper should start");
    let servers = ensemble.servers();
    let url = format!("zk://mezzo:pw@{servers}/mesos");
    let session_timeout = Duration::from_secs(30);
    let first = announce(&url, 1, session_timeout);
    let second = announce(&url, 2, session_timeout);

    first.follow();
    until(first.status(), "master 1 is listed", is_order(&[1])).await;
    second.lead();
    until(first.status(), "master 2 is listed first", is_first_of(2, 2)).await;

    let (address, node) = leader(&servers, "/mesos");
    assert_eq!(address, "10.0.0.2:5050");
    // The znode must have all fields that a Mesos client reads, including the IP address as an
    // integer.
    let expected = r#"{"address": {"hostname": "m2", "ip": "10.0.0.2", "port": 5050}, "hostname": "m2", "id": "master-2", "ip": 33554442, "pid": "master@10.0.0.2:5050", "port": 5050, "version": "1.11.0"}"#;
    assert_eq!(node, expected);

    first.lead();
    until(second.status(), "master 1 is listed first", |status| {
        is_first_of(1, 1)(status) || is_first_of(1, 2)(status)
    })
    .await;
    second.follow();
    until(second.status(), "master 1 is first of two", is_first_of(1, 2)).await;
    assert_eq!(leader(&servers, "/mesos").0, "10.0.0.1:5050");
}
