//! Masters, an agent and clients that discover each other through ZooKeeper.

use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use mezzo_discovery::{Address, Announcer, Detector, ZooKeeperUrl};
use mezzo_proto::v1;
use mezzo_tests_harness::zookeeper::Ensemble;
use mezzo_tests_harness::{Cluster, Daemon, Masters, Options, python, scaled_timeout};
use nix::sys::signal::Signal;

use super::{announce, is_order, master, settings, until};

/// Starts three masters that announce themselves at `url`.
fn start_masters(url: &str, flags: &[&str]) -> Masters {
    let mut masters = Masters::prepare(3).expect("the masters should be set up");
    // Enable the ZooKeeper client's warnings, which report session expiry.
    masters.set_variable("RUST_LOG", "info,zookeeper_client=warn");
    let addresses = masters.addresses();
    let common = ["--initial-cluster", &addresses, "--zk", url, "--root-submissions"];
    let flags = [&common, flags].concat();
    for index in 0..3 {
        masters.start(index, &flags).expect("the process should start");
    }
    masters.leader().expect("a master should be leader");
    masters
}

/// Waits until ZooKeeper lists all three masters with `first` in front, and returns their order.
async fn wait_for_order(first: &str, url: &str) -> Vec<Address> {
    let detector = Detector::parse(url).expect("the URL should be valid");
    let deadline = tokio::time::Instant::now() + scaled_timeout(30);
    loop {
        let order = detector.candidates().await.unwrap_or_default();
        if order.first().map(Address::as_str) == Some(first) && order.len() == 3 {
            return order;
        }

        let current = order.first().cloned();
        let leader_change =
            tokio::time::timeout_at(deadline, detector.leader_other_than(current.as_ref()));
        // Wait only briefly and then look again. The detector signals a change of the leader, but
        // not a change of the followers.
        let result = tokio::time::timeout(scaled_timeout(1) / 10, leader_change).await;
        assert!(
            !matches!(result, Ok(Err(_))),
            "ZooKeeper does not list {first} first of three masters: {order:?}"
        );
        assert!(
            tokio::time::Instant::now() < deadline,
            "timed out waiting for ZooKeeper to list three masters: {order:?}"
        );
    }
}

/// Waits until all three masters have logged `text`.
fn until_all_logged(masters: &mut Masters, text: &str) {
    let all_logged = |masters: &Masters| (masters.logs().matches(text).count() >= 3).then_some(());
    masters
        .wait(&format!("all masters to log '{text}'"), all_logged)
        .expect("the wait should succeed");
}

fn pymesos_file(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "../conformance", "pymesos", name].iter().collect()
}

#[test]
fn pymesos_framework_follows_failover() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/mesos", ensemble.servers());
    let mut masters = start_masters(&url, &[]);
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    cluster.set_master(&url);
    cluster.start_agent_alone().expect("the agent should start");

    let python =
        python("pymesos-0.3.15", &pymesos_file("install.sh")).expect("pymesos should be installed");
    let mut framework = Command::new(python)
        .args([pymesos_file("failover.py").as_os_str(), url.as_ref()])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the process should start");

    let mut stdout = BufReader::new(framework.stdout.take().expect("the output should be piped"));
    let mut line = String::new();
    stdout.read_line(&mut line).expect("the output should be readable");
    if line == "its task runs\n" {
        let leader = masters.leader().expect("a master should be leader");
        masters.signal_and_wait(leader, Signal::SIGKILL).expect("the master should exit");
    }

    stdout.read_to_string(&mut line).expect("the output should be readable");
    let output = framework.wait_with_output().expect("the process should exit");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && line.ends_with("all went as it should\n"),
        "{line}{stderr}{}",
        masters.logs()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn zookeeper_election_picks_next_listed_master() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let flags = ["--election", "zookeeper", "--zk-session-timeout", "2secs"];
    let mut masters = start_masters(&url, &flags);

    for _ in 0..2 {
        let leader = masters.leader().expect("a master should be leader");
        let order = wait_for_order(masters.address(leader), &url).await;
        masters.signal_and_wait(leader, Signal::SIGKILL).expect("the master should exit");
        let next = masters.leader().expect("a new leader should be elected");
        assert_eq!(masters.address(next), order[1].as_str(), "{order:?}{}", masters.logs());

        let addresses = masters.addresses();
        let common = ["--initial-cluster", &addresses, "--zk", &url, "--root-submissions"];
        masters.start(leader, &[&common[..], &flags].concat()).expect("the master should restart");
    }
}

/// Tests an attack: someone with write access to ZooKeeper announces a false leader, at an address
/// where no process listens.
#[tokio::test(flavor = "multi_thread")]
async fn agent_ignores_false_leader_in_zookeeper() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let mut masters = Masters::prepare(1).expect("the master should be set up");
    masters.start(0, &["--zk", &url]).expect("the process should start");
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    cluster.set_master(&url);
    cluster.start_agent_alone().expect("the agent should start");
    let has_agent =
        |masters: &Masters| (masters.metric(0, "master/slaves_active") == Some(1.0)).then_some(());
    masters.wait("the agent to register", has_agent).expect("the wait should succeed");

    let ip = "127.0.0.1".to_owned();
    let false_leader = v1::MasterInfo {
        ip: u32::from_le_bytes([127, 0, 0, 1]),
        port: 1,
        pid: Some("master@127.0.0.1:1".to_owned()),
        hostname: Some(ip.clone()),
        address: Some(v1::Address { hostname: Some(ip.clone()), ip: Some(ip), port: 1 }),
        ..master(9)
    };
    let zookeeper_url = ZooKeeperUrl::parse(&url).expect("the URL should be valid");
    let impostor =
        Announcer::start(zookeeper_url, &false_leader, settings(Duration::from_secs(30)));
    impostor.lead();

    let noticed = |cluster: &Cluster| {
        (cluster.count_log_lines(Daemon::Agent, "does not respond as the leader") > 0).then_some(())
    };
    cluster
        .wait("the agent to log the false announcement", noticed)
        .expect("the wait should succeed");
    assert_eq!(masters.metric(0, "master/slaves_active"), Some(1.0), "{}", cluster.logs());
    assert_eq!(masters.metric(0, "master/slave_reregistrations"), Some(0.0), "{}", cluster.logs());
}

#[tokio::test(flavor = "multi_thread")]
async fn masters_warn_about_open_path_and_blocked_election() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let impostor = announce(&url, 9, Duration::from_secs(30));
    impostor.follow();
    until(impostor.status(), "the impostor is listed", is_order(&[9])).await;

    let mut masters = Masters::prepare(3).expect("the masters should be set up");
    let addresses = masters.addresses();
    let common = ["--initial-cluster", &addresses, "--zk", &url];
    let flags = [common, ["--election", "zookeeper", "--zk-session-timeout", "2secs"]].concat();
    for index in 0..3 {
        masters.start(index, &flags).expect("the process should start");
    }

    until_all_logged(&mut masters, "--zk has no password and TLS is off");
    until_all_logged(&mut masters, "blocks the election");
    assert!(masters.logs().contains("10.0.0.9:5050"), "{}", masters.logs());
}

/// Checks that the leader stays in place while ZooKeeper is down for longer than the masters'
/// session timeout.
async fn check_leader_outlives_zookeeper(flags: &[&str]) {
    let mut ensemble = Ensemble::start(1).expect("ZooKeeper should start");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let mut masters = start_masters(&url, &[&["--zk-session-timeout", "2secs"], flags].concat());
    let leader_and_term = |masters: &mut Masters| {
        let leader = masters.leader().expect("a master should be leader");
        (
            leader,
            masters
                .metric(leader, "registrar/log/term")
                .expect("the master should report its term"),
        )
    };
    let before = leader_and_term(&mut masters);
    wait_for_order(masters.address(before.0), &url).await;

    ensemble.kill(0).expect("the ZooKeeper server should be killed");
    // Wait until all masters have lost their ZooKeeper sessions. The ZooKeeper client logs this
    // text only when it gives up a session.
    until_all_logged(&mut masters, "fail to connect to cluster");

    let output = masters.mezzo(&["weights", "set", "eng=2.5"]).expect("mezzo should run");
    assert!(
        output.status.success(),
        "{}{}",
        String::from_utf8_lossy(&output.stderr),
        masters.logs()
    );
    assert_eq!(leader_and_term(&mut masters), before, "{}", masters.logs());

    ensemble.launch(0).expect("the ZooKeeper server should start");
    ensemble.wait_until_ready().expect("ZooKeeper should become ready");
    // Wait for the masters' log messages before checking ZooKeeper. The znodes of the expired
    // sessions remain for a while, and could be mistaken for new znodes.
    until_all_logged(&mut masters, "the master is announced again");
    wait_for_order(masters.address(before.0), &url).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_survives_zookeeper_outage() {
    check_leader_outlives_zookeeper(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_survives_zookeeper_outage_with_zookeeper_election() {
    check_leader_outlives_zookeeper(&["--election", "zookeeper"]).await;
}
