//! Receivers of notifications that fail, hang and redirect, and the monitor of heartbeats.

use std::net::Ipv4Addr;

use anyhow::{Context, Result};
use mezzo_tests_harness::{
    Cluster, JoinedCluster, Marathon, Options, Reaction, Webhook, eventually, retry,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

const PROBLEM: &[&str] = &["PROBLEM /shop/report"];

#[test]
fn faulty_receivers_delay_nothing_and_get_their_message_after_a_failover() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let _machines = [cluster.add_master()?, cluster.add_master()?, cluster.add_agent()?];
    let ann = cluster.add_user("ann", &["--role", "shop"])?;

    let elsewhere = Webhook::on(&ann)?;
    let mut faulty = Vec::new();
    for (name, reaction) in [
        ("failing", Reaction::Fail),
        ("hanging", Reaction::Hang),
        ("moved", Reaction::Redirect(elsewhere.url())),
    ] {
        let receiver = Webhook::subscribe(&cluster.first, &ann, &[name])?;
        receiver.set_reaction(reaction);
        faulty.push(receiver);
    }
    let working = Webhook::subscribe(&cluster.first, &ann, &["working"])?;

    // A message and a change pass before the first attempt of the hanging target has ended.
    let script = "test $MEZZO_JOB_RUN = 2";
    ann.run(&["job", "create", "report", "--retries=0", "--", "sh", "-c", script])?;
    working.wait_for(PROBLEM)?;
    ann.run(&["app", "create", "web", "--instances=0", "--", "true"])?;
    assert!(!ann.run(&["notify", "ls"])?.contains("no answer"));

    eventually("the reason of each failure", || {
        let list = ann.run(&["notify", "ls"]).ok()?;
        let reasons = ["status 500", "no answer", "redirect"];
        reasons.iter().all(|reason| list.contains(reason)).then_some(())
    })?;

    // The leader loses power while a request hangs. Its successor meets the same faults.
    assert_eq!(ann.leading_scheduler()?, cluster.first.ip());
    let wait_for_next_attempt = |receiver: &Webhook| {
        let count = receiver.requests().len();
        eventually("another attempt", || (receiver.requests().len() > count).then_some(()))
    };
    wait_for_next_attempt(&faulty[1])?;
    cluster.first.power_off()?;
    for receiver in &faulty {
        wait_for_next_attempt(receiver)?;
        receiver.set_reaction(Reaction::Accept);
    }

    for receiver in &faulty {
        let message = receiver.wait_for(PROBLEM)?;
        assert!(receiver.requests().iter().all(|attempt| attempt.body["id"] == message["id"]));
    }
    retry("the new leader", || ann.run(&["job", "ls"]))?;
    ann.run(&["job", "run", "report", "--wait"])?;
    for receiver in faulty.iter().chain([&working]) {
        receiver.wait_for(&["RESOLVED /shop/report"])?;
        assert_eq!(receiver.messages().len(), 2);
    }
    assert!(elsewhere.requests().is_empty());
    Ok(())
}

#[test]
fn frozen_master_stops_the_heartbeat() -> Result<()> {
    let cluster = Cluster::start(Options::default())?;
    let scheduler = Marathon::start(cluster.address(), &[])?;
    let chat = Webhook::start(Ipv4Addr::LOCALHOST.into())?;
    let monitor = Webhook::start(Ipv4Addr::LOCALHOST.into())?;

    cluster.mezzo(&["notify", "allow", "127.0.0.1"])?;
    let target = json!({"url": chat.url(), "heartbeat": monitor.url()});
    scheduler.request("POST", "/mezzo/v1/notifications/ops?cluster=true", &target)?;
    eventually("the first heartbeat", || monitor.requests().pop())?;

    let master = Pid::from_raw(cluster.master_pid().context("the master is not running")?);
    kill(master, Signal::SIGSTOP)?;
    eventually("the next turn", || scheduler.logs().find("the heartbeat was left out"))?;
    assert_eq!(monitor.requests().len(), 1);

    kill(master, Signal::SIGCONT)?;
    eventually("another heartbeat", || (monitor.requests().len() > 1).then_some(()))
}

#[test]
fn cluster_target_hears_of_a_failing_target() -> Result<()> {
    let cluster = JoinedCluster::init(&["--agent"])?;
    let admin = &cluster.first;
    let ops = Webhook::subscribe(admin, admin, &["ops", "--cluster"])?;
    let chat = Webhook::subscribe(admin, admin, &["chat", "--role=shop"])?;

    chat.set_reaction(Reaction::Fail);
    for _ in 0..3 {
        admin.error_of(&["notify", "test", "chat", "--role=shop"])?;
    }
    ops.wait_for(&["PROBLEM", "status 500", "`mezzo notify test chat --role shop`"]).map(drop)
}
