//! Masters, an agent and clients that discover each other through ZooKeeper.

use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use mezzo_proto::v1;
use mezzo_replicated_log_election::{Address, Announcer, Detector, ZooKeeperUrl};
use mezzo_tests::zookeeper::Ensemble;
use mezzo_tests::{Cluster, Daemon, Masters, Options, patience, python};
use nix::sys::signal::Signal;

use crate::{master, settings};

/// Starts three masters that announce themselves at `url`.
fn masters(url: &str, flags: &[&str]) -> Masters {
    let mut masters = Masters::prepare(3).expect("room for three");
    // Enable the ZooKeeper client's warnings, which report session expiry.
    masters.set_variable("RUST_LOG", "info,zookeeper_client=warn");
    let list = masters.addresses();
    let common = ["--initial-cluster", &list, "--zk", url, "--root-submissions"];
    let flags = [&common, flags].concat();
    for index in 0..3 {
        masters.start(index, &flags).expect("starts");
    }
    masters.leader().expect("one leads");
    masters
}

/// Waits until ZooKeeper lists all three masters with `first` in front, and returns their order.
async fn order_behind(first: &str, url: &str) -> Vec<Address> {
    let detector = Detector::parse(url).expect("a url");
    let deadline = tokio::time::Instant::now() + patience(30);
    loop {
        let order = detector.candidates().await.unwrap_or_default();
        if order.first().map(Address::as_str) == Some(first) && order.len() == 3 {
            return order;
        }
        let known = order.first().cloned();
        let news = tokio::time::timeout_at(deadline, detector.leader_other_than(known.as_ref()));
        // The detector only reports leader changes, so poll for the followers.
        let soon = tokio::time::timeout(patience(1) / 10, news).await;
        assert!(!matches!(soon, Ok(Err(_))), "{first} is not first of three: {order:?}");
        assert!(tokio::time::Instant::now() < deadline, "not three in order: {order:?}");
    }
}

/// Waits until all three masters have logged `text`.
fn until_all_say(masters: &mut Masters, text: &str) {
    let said = |masters: &Masters| (masters.logs().matches(text).count() >= 3).then_some(());
    masters.wait(&format!("all to say '{text}'"), said).expect("they say it");
}

fn conformance(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "conformance", "pymesos", name].iter().collect()
}

#[test]
fn pymesos_framework_follows_failover() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper");
    let url = format!("zk://{}/mesos", ensemble.servers());
    let mut masters = masters(&url, &[]);
    let mut cluster = Cluster::prepare(Options::default()).expect("a cluster");
    cluster.set_master(&url);
    cluster.start_agent_alone().expect("starts");

    let python = python("pymesos-0.3.15", &conformance("install.sh")).expect("pymesos");
    let mut framework = Command::new(python)
        .args([conformance("failover.py").as_os_str(), url.as_ref()])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("python");
    let mut said = BufReader::new(framework.stdout.take().expect("its output"));
    let mut line = String::new();
    said.read_line(&mut line).expect("reads");
    if line == "its task runs\n" {
        let leader = masters.leader().expect("one leads");
        masters.end(leader, Signal::SIGKILL).expect("kills it");
    }
    said.read_to_string(&mut line).expect("reads");
    let output = framework.wait_with_output().expect("ends");
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && line.ends_with("all went as it should\n"),
        "{line}{complaint}{}",
        masters.logs()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn zookeeper_election_picks_next_listed_master() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let flags = ["--election", "zookeeper", "--zk-session-timeout", "2secs"];
    let mut masters = masters(&url, &flags);
    for _ in 0..2 {
        let leader = masters.leader().expect("one leads");
        let order = order_behind(masters.address(leader), &url).await;
        masters.end(leader, Signal::SIGKILL).expect("kills it");
        let next = masters.leader().expect("the next one");
        assert_eq!(masters.address(next), order[1].as_str(), "{order:?}{}", masters.logs());
        let list = masters.addresses();
        let common = ["--initial-cluster", &list, "--zk", &url, "--root-submissions"];
        masters.start(leader, &[&common[..], &flags].concat()).expect("starts again");
    }
}

/// An attacker who may write to ZooKeeper names another leader, at an address where no process listens.
#[tokio::test(flavor = "multi_thread")]
async fn agent_ignores_false_leader_in_zookeeper() {
    let ensemble = Ensemble::start(1).expect("ZooKeeper");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let mut masters = Masters::prepare(1).expect("room for one");
    masters.start(0, &["--zk", &url]).expect("starts");
    let mut cluster = Cluster::prepare(Options::default()).expect("a place for an agent");
    cluster.set_master(&url);
    cluster.start_agent_alone().expect("an agent");
    let has_agent =
        |masters: &Masters| (masters.metric(0, "master/slaves_active") == Some(1.0)).then_some(());
    masters.wait("the agent", has_agent).expect("it registers");

    let ip = "127.0.0.1".to_owned();
    let nobody = v1::MasterInfo {
        ip: u32::from_le_bytes([127, 0, 0, 1]),
        port: 1,
        pid: Some("master@127.0.0.1:1".to_owned()),
        hostname: Some(ip.clone()),
        address: Some(v1::Address { hostname: Some(ip.clone()), ip: Some(ip), port: 1 }),
        ..master(9)
    };
    let at = ZooKeeperUrl::parse(&url).expect("a url");
    let impostor = Announcer::start(at, &nobody, settings(Duration::from_secs(30)));
    impostor.lead();
    let noticed = |cluster: &Cluster| {
        (cluster.logged(Daemon::Agent, "the master that ZooKeeper announces") > 0).then_some(())
    };
    cluster.wait("the agent to doubt it", noticed).expect("said in its log");
    assert_eq!(masters.metric(0, "master/slaves_active"), Some(1.0), "{}", cluster.logs());
    assert_eq!(masters.metric(0, "master/slave_reregistrations"), Some(0.0), "{}", cluster.logs());
}

/// Checks that the leader stays in place while ZooKeeper is down for longer than the masters' session timeout.
async fn a_leader_outlives_zookeeper(flags: &[&str]) {
    let mut ensemble = Ensemble::start(1).expect("ZooKeeper");
    let url = format!("zk://{}/mezzo", ensemble.servers());
    let mut masters = masters(&url, &[&["--zk-session-timeout", "2secs"], flags].concat());
    let lead = |masters: &mut Masters| {
        let leader = masters.leader().expect("one leads");
        (leader, masters.metric(leader, "registrar/log/term").expect("its term"))
    };
    let before = lead(&mut masters);
    order_behind(masters.address(before.0), &url).await;
    ensemble.kill(0).expect("it runs");
    // The ZooKeeper client logs this only when it abandons a session.
    until_all_say(&mut masters, "fail to connect to cluster");
    let set = masters.mezzo(&["weights", "set", "eng=2.5"]).expect("runs");
    assert!(set.status.success(), "{}{}", String::from_utf8_lossy(&set.stderr), masters.logs());
    assert_eq!(lead(&mut masters), before, "{}", masters.logs());

    ensemble.launch(0).expect("it starts");
    ensemble.wait_until_it_serves().expect("it serves");
    // The nodes of the expired sessions remain for a while and look like new nodes.
    until_all_say(&mut masters, "the master is announced again");
    order_behind(masters.address(before.0), &url).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_survives_zookeeper_outage() {
    a_leader_outlives_zookeeper(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_survives_zookeeper_outage_with_zookeeper_election() {
    a_leader_outlives_zookeeper(&["--election", "zookeeper"]).await;
}
