//! Running tasks survive daemon crashes, and no exit status is lost.

use std::path::Path;
use std::time::Duration;

use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::{Cluster, Options, assert_becomes};

use crate::framework::{Probe, task};

#[tokio::test]
async fn task_survives_agent_crash_with_exact_exit_code() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    let [go_file, end_file] = ["go", "end"].map(|name| cluster.directory().join(name));
    let wait_script =
        |file: &Path| format!("while [ ! -e {} ]; do sleep 0.05; done", file.display());
    probe.launch(task("waits").shell(format!("{}; exit 5", wait_script(&go_file))));
    probe.launch(task("ends").shell(format!("{}; exit 6", wait_script(&end_file))));
    probe.until_running("waits").await;
    probe.until_running("ends").await;
    assert_eq!(cluster.inits().len(), 2);

    cluster.kill_agent().expect("the agent should be killed");
    // Let the task named "ends" exit while the agent is down. Only its `mezzo-init` and the
    // launcher see the exit.
    std::fs::write(&end_file, "").expect("the write should succeed");
    let wait_result = cluster
        .wait("the unwatched task to end", |cluster| (cluster.inits().len() < 2).then_some(()));
    wait_result.expect("the task should end while the agent is down");

    cluster.start_agent().expect("the agent should restart");
    let status = probe.until_ended("ends").await;
    assert_eq!(status.termination.and_then(|t| t.exit_code), Some(6));

    std::fs::write(&go_file, "").expect("the write should succeed");
    let status = probe.until_ended("waits").await;
    assert_eq!(status.state(), TaskState::TaskFailed);
    assert_eq!(status.termination.and_then(|t| t.exit_code), Some(5));
}

/// Kills `mezzo-launcher` and the container's `mezzo-init`, the two processes that record a task's
/// exit status. The agent must then get the status from the kernel.
#[tokio::test]
async fn unrecorded_exit_status_comes_from_kernel() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("struck").shell("sleep 1000"));
    probe.until_running("struck").await;

    let inits = cluster.inits();
    assert!(cluster.kill_launcher().expect("the launcher should be killed"));
    let pid = nix::unistd::Pid::from_raw(inits[0].pid);
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL)
        .expect("the kill should succeed");
    let status = probe.until_ended("struck").await;
    assert_eq!(status.state(), TaskState::TaskFailed, "{status:?}");
    assert_eq!(status.termination.and_then(|t| t.signal), Some(9), "{:?}", status.message);
}

#[tokio::test]
async fn task_survives_master_crash() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    let go_file = cluster.directory().join("go");
    let script = format!("while [ ! -e {} ]; do sleep 0.05; done; exit 5", go_file.display());
    probe.launch(task("waits").shell(&script));
    probe.until_running("waits").await;

    cluster.kill_master().expect("the master should be killed");
    cluster.start_master().expect("the master should restart");
    std::fs::write(&go_file, "").expect("the write should succeed");
    let status = probe.until_ended("waits").await;
    assert_eq!(status.termination.and_then(|t| t.exit_code), Some(5));

    // The cluster has recovered: the agent is offered again.
    let status = probe.run(task("next").shell("true")).await;
    assert_eq!(status.state(), TaskState::TaskFinished);
}

#[tokio::test]
async fn sigterm_leaves_tasks_running_and_sigusr1_ends_them() {
    use nix::sys::signal::Signal;

    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("stays").kill_grace(Duration::from_secs(1)).shell("sleep 1000"));
    probe.until_running("stays").await;

    cluster.end_agent(Signal::SIGTERM).expect("the agent should exit");
    assert!(!cluster.container_cgroups().is_empty(), "the task should still be running");
    cluster.start_agent().expect("the agent should restart");
    assert!(probe.terminal_status("stays").is_none());

    cluster.end_agent(Signal::SIGUSR1).expect("the agent should exit");
    let status = probe.until_ended("stays").await;
    assert_eq!(status.state(), TaskState::TaskLost);
    assert_eq!(status.reason(), mezzo_sdk::v1::task_status::Reason::AgentRemoved);
    assert_becomes("the unregistered agents", Some(1.0), || {
        cluster.master_metric("master/slave_removals/reason_unregistered").ok()
    });
    assert!(cluster.container_cgroups().is_empty(), "{:?}", cluster.container_cgroups());
}

/// The agent sets up its cgroups while it registers, so it may be told to leave before the setup is
/// complete.
#[test]
fn agent_leaving_right_after_join_removes_cgroups() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    for _ in 0..5 {
        cluster.end_agent(nix::sys::signal::Signal::SIGUSR1).expect("the agent should exit");
        let leftover_cgroups = cluster.cgroups();
        assert!(leftover_cgroups.is_empty(), "{leftover_cgroups:?}");
        cluster.start_agent().expect("the agent should join as a new agent");
    }
}

/// Regression test: a task that filled memory with socket buffers made the OOM killer kill agent
/// and master.
#[test]
fn tasks_are_killed_before_daemons_when_memory_runs_out() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");

    // Find the `oom_score_adj` that the daemons can get on this machine. They ask for -900, but
    // without `CAP_SYS_RESOURCE` even root cannot lower the value.
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", "echo -900 > /proc/self/oom_score_adj; cat /proc/self/oom_score_adj"]);
    let expected_score = shell.output().expect("the command should run").stdout;
    for pid in [cluster.master_pid(), cluster.agent_pid()] {
        let path = format!("/proc/{}/oom_score_adj", pid.expect("the process should be running"));
        assert_eq!(std::fs::read(path).expect("the process should be running"), expected_score);
    }

    let output =
        cluster.mezzo(&["run", "--", "cat", "/proc/self/oom_score_adj"]).expect("mezzo should run");
    let score: i32 = String::from_utf8_lossy(&output.stdout)
        .trim()
        .parse()
        .expect("the text should be a number");
    assert!(score >= 0, "{score}");
}
