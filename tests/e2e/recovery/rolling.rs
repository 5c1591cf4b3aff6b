//! A rolling upgrade of the masters while tasks run, and the refusal of older agents.
//!
//! This build, held at the oldest supported registry format, stands in for the older release. The
//! suite `upgrade` uses the real previous release.

use mezzo_master_core::{NEWEST_FORMAT, OLDEST_FORMAT, OLDEST_RELEASE};
use mezzo_proto::internal::v1::agent_link_client::AgentLinkClient;
use mezzo_proto::internal::v1::{AgentToMaster, Register, agent_to_master};
use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::{Cluster, Masters, Options};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::framework::{Probe, task};
use crate::recovery::failover::wait_for_agent;

/// Returns, for each master: its release, the newest registry format that it supports, and the
/// registry format that the cluster uses.
fn formats(masters: &Masters) -> Option<Vec<(Value, u64, u64)>> {
    let output = masters.mezzo(&["--output", "json", "masters"]).expect("mezzo should run");
    let rows: Vec<Value> = serde_json::from_slice(&output.stdout).ok()?;
    let parse_row = |row: &Value| {
        Some((row["release"].clone(), row["format"].as_u64()?, row["cluster_format"].as_u64()?))
    };
    rows.iter().map(parse_row).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_agrees_on_newest_format_and_keeps_tasks() {
    let mut masters = Masters::prepare(3).expect("the masters should be set up");
    let addresses = masters.addresses();
    let common_flags = ["--initial-cluster", &addresses, "--root-submissions"];

    // A master with this flag stands for an older release.
    let hold = format!("--cluster-format-max={OLDEST_FORMAT}");
    for index in 0..3 {
        masters
            .start(index, &[&common_flags[..], &[hold.as_str()]].concat())
            .expect("the process should start");
    }
    masters.leader().expect("a master should be leader");

    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    cluster.set_master(&addresses);
    cluster.start_agent_alone().expect("the agent should start");
    wait_for_agent(&mut masters);

    let mut probe = Probe::connect(&cluster).await;
    let go_file = cluster.directory().join("go");
    let script = format!("while [ ! -e {} ]; do sleep 0.05; done; exit 5", go_file.display());
    probe.launch(task("sleeper").shell(&script));
    probe.until_running("sleeper").await;

    for index in 0..3 {
        let reported = masters
            .wait("the masters to report their formats", formats)
            .expect("the wait should succeed");
        assert!(
            reported.iter().all(|(_, _, format)| *format == u64::from(OLDEST_FORMAT)),
            "the format should stay the same with {index} upgraded masters: {reported:?}"
        );

        masters.signal_and_wait(index, Signal::SIGTERM).expect("the master should exit");
        masters.start(index, &common_flags).expect("the newer master should start");
        masters.leader().expect("a master should be leader");
        wait_for_agent(&mut masters);
        let status = probe.run_on_new_offers(&format!("beside-{index}"), "true").await;
        assert_eq!(status.state(), TaskState::TaskFinished, "{}", masters.logs());
    }

    masters
        .wait("the cluster's format to be upgraded", |masters| {
            let rows = formats(masters)?;
            let newest = u64::from(NEWEST_FORMAT);
            let is_upgraded = |(release, supported, format): &(Value, u64, u64)| {
                release.is_string() && (*supported, *format) == (newest, newest)
            };
            (rows.len() == 3 && rows.iter().all(is_upgraded)).then_some(())
        })
        .expect("the wait should succeed");

    assert!(probe.terminal_status("sleeper").is_none(), "the task should still be running");
    std::fs::write(&go_file, "").expect("the write should succeed");
    let status = probe.until_ended("sleeper").await;
    assert_eq!(status.termination.and_then(|t| t.exit_code), Some(5));
    let terminal_updates =
        probe.updates["sleeper"].iter().filter(|s| mezzo_sdk::is_terminal(s.state()));
    assert_eq!(terminal_updates.count(), 1);
}

#[test]
fn master_cannot_be_held_at_the_format_of_an_unsupported_release() {
    let old_format = OLDEST_FORMAT - 1;
    let mut masters = Masters::prepare(1).expect("the master should be set up");
    let hold = format!("--cluster-format-max={old_format}");
    let error = masters.startup_error(0, &[], &[&hold]).expect("the master should refuse to start");
    assert!(error.contains(&format!("must be at least {OLDEST_FORMAT}")), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn master_refuses_agents_of_old_releases() {
    let mut masters = Masters::prepare(1).expect("the master should be set up");
    masters.start(0, &[]).expect("the master should start");
    masters.leader().expect("the master should lead");

    let channel = tonic::transport::Channel::from_shared(format!("http://{}", masters.address(0)));
    let channel = channel.expect("a valid address").connect().await.expect("connects");
    let mut client = AgentLinkClient::new(channel);
    for release in ["", "0.2.9"] {
        let register = Register { release: release.to_owned(), ..Register::default() };
        let message = Some(agent_to_master::Message::Register(Box::new(register)));
        let link = client.connect(tokio_stream::once(AgentToMaster { message })).await;
        let mut link = link.expect("the link opens").into_inner();
        let refusal = link.message().await.expect_err("refused");
        assert!(refusal.message().contains(&format!("older than {OLDEST_RELEASE}")), "{refusal}");
    }
}
