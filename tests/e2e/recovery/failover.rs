//! Agents, frameworks and the CLI find the new leader after a failover.

use mezzo_sdk::Master;
use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::{Cluster, Masters, Options};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::clients::everyday::{mezzo, wait_for_output};
use crate::framework::{Probe, task};

fn start_masters() -> Masters {
    let mut masters = Masters::prepare(3).expect("the masters should be set up");
    let addresses = masters.addresses();
    for index in 0..3 {
        masters.start(index, &founder_flags(&addresses)).expect("the process should start");
    }
    masters.leader().expect("a master should be leader");
    masters
}

fn founder_flags(addresses: &str) -> [&str; 3] {
    ["--initial-cluster", addresses, "--root-submissions"]
}

/// Waits until the agent is registered with the current leader.
pub(crate) fn wait_for_agent(masters: &mut Masters) {
    masters
        .wait("the agent to register with the leader", |masters| {
            let leads = |index: &usize| masters.metric(*index, "master/elected") == Some(1.0);
            let leader = (0..3).find(leads)?;
            (masters.metric(leader, "master/slaves_active") == Some(1.0)).then_some(())
        })
        .expect("the wait should succeed");
}

fn assert_output_contains(cluster: &Cluster, arguments: &[&str], expected: &str) {
    let output = cluster.mezzo(arguments).expect("mezzo should run");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && stdout.contains(expected),
        "{arguments:?}: {stdout}{stderr}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_find_new_leader_from_master_list() {
    let mut masters = start_masters();
    let addresses = masters.addresses();
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    cluster.set_master(&addresses);
    cluster.start_agent_alone().expect("the agent should start");
    wait_for_agent(&mut masters);

    // Later, the probe could hold the only offer while this command blocks the test.
    assert_output_contains(&cluster, &["run", "--name=ended", "--", "echo", "kept"], "kept");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("sleeper").shell("sleep 1000"));
    probe.until_running("sleeper").await;
    let operator = Master::connect(&addresses).await.expect("connect should succeed");

    for round in 0..3 {
        // Make a call, so that the client is connected to the current leader when that leader is
        // killed.
        operator.agents().await.expect("the leader should list the agents");
        let leader = masters.leader().expect("a master should be leader");
        masters.signal_and_wait(leader, Signal::SIGKILL).expect("the master should exit");
        masters.leader().expect("a new leader should be elected");
        wait_for_agent(&mut masters);

        // The new leader can launch on the re-registered agent.
        let status = probe.run_on_new_offers(&format!("round-{round}"), "true").await;
        assert_eq!(status.state(), TaskState::TaskFinished, "{}", masters.logs());
        assert_output_contains(&cluster, &["ps"], "sleeper");
        assert_output_contains(&cluster, &["logs", "ended"], "kept");
        operator.agents().await.expect("the new leader should list the agents");

        masters.start(leader, &founder_flags(&addresses)).expect("the master should restart");
    }
    assert!(probe.terminal_status("sleeper").is_none(), "the task should still be running");

    // `--master` also works with only a follower's address, because the follower redirects to the
    // leader, and with a file that lists the masters.
    let leader = masters.leader().expect("a master should be leader");
    let follower = masters.address((leader + 1) % 3).to_owned();
    assert_output_contains(&cluster, &["--master", &follower, "ps"], "sleeper");
    let file = cluster.directory().join("masters");
    std::fs::write(&file, &addresses).expect("the write should succeed");
    assert_output_contains(
        &cluster,
        &["--master", &format!("file://{}", file.display()), "ps"],
        "sleeper",
    );
}

/// Returns the output of `ps` and `explain task`, with all times, or `None` while a command fails.
fn task_reports(cluster: &Cluster) -> Option<Vec<Vec<Value>>> {
    let report = |command: &[&str]| {
        let output = cluster.mezzo(&[command, &["--output=json"]].concat()).ok()?;
        let mut rows: Vec<Value> = serde_json::from_slice(&output.stdout).ok()?;
        // The agent measures the disk usage at its own pace.
        for row in &mut rows {
            row["disk_used_bytes"] = Value::Null;
        }
        output.status.success().then_some(rows)
    };
    let histories = ["web", "crashed"].map(|task| report(&["explain", "task", task]));
    histories.into_iter().chain([report(&["ps", "-a"])]).collect()
}

#[test]
fn new_leader_knows_running_and_ended_tasks() {
    let mut masters = start_masters();
    let addresses = masters.addresses();
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    cluster.set_master(&addresses);
    cluster.start_agent_alone().expect("the agent should start");
    wait_for_agent(&mut masters);

    let crash = ["run", "--name=crashed", "--", "sh", "-c", "echo last words; exit 3"];
    assert_eq!(cluster.mezzo(&crash).expect("mezzo should run").status.code(), Some(3));
    let run = "run -d --name=web --health-cmd=true --health-delay=0 -- sleep 1000";
    mezzo(&cluster, &Vec::from_iter(run.split(' ')));
    wait_for_output(&mut cluster, &["ps"], "healthy");

    let before = task_reports(&cluster).expect("the leader should know the tasks");
    let assert_unchanged = |cluster: &mut Cluster, masters: &mut Masters| {
        wait_for_agent(masters);
        let same = |cluster: &Cluster| task_reports(cluster).filter(|after| *after == before);
        let after = cluster.wait("the same reports", same).ok().or_else(|| task_reports(cluster));
        assert_eq!(after.as_ref(), Some(&before));
        assert_output_contains(cluster, &["logs", "crashed"], "last words");
        let leader = masters.leader().expect("a master should be leader");
        let state = cluster.get(masters.address(leader), "/state").expect("the state");
        assert_eq!(state.matches(r#""ip_address":"#).count(), 3, "one for each status: {state}");
    };

    mezzo(&cluster, &["master", "hand-over"]);
    assert_unchanged(&mut cluster, &mut masters);

    cluster.kill_agent().expect("the agent should exit");
    for index in 0..3 {
        masters.signal_and_wait(index, Signal::SIGKILL).expect("the master should exit");
        masters.start(index, &founder_flags(&addresses)).expect("the master should restart");
    }
    cluster.start_agent_alone().expect("the agent should restart");
    assert_unchanged(&mut cluster, &mut masters);
}
