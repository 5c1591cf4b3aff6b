//! Plugins that hang, die or send invalid responses.

use mezzo_tests_harness::Daemon;
use nix::sys::signal::Signal;

use super::*;
use crate::framework::task;

/// The invariant `plugins-applied`.
#[tokio::test]
async fn command_never_starts_after_a_failed_call() {
    let mut cluster = start_master();
    let plugin = Plugin::scripted(&cluster, "p");
    start_agent(&mut cluster, &[&plugin.flag()]);
    let mut probe = Probe::connect(&cluster).await;
    let marker = cluster.directory().join("started");
    let touch = |id: usize| task(&id.to_string()).shell(format!("touch {marker:?}"));

    let cases = [
        (json!({"Prepare": "garbage"}), "failed in Prepare"),
        (json!({"Isolate": "fail"}), "failed in Isolate: out of order"),
        (json!({"Attach": "fail", "Cleanup": "fail"}), "failed in Attach"),
        (json!({"Prepare": {"rejection": "not today"}}), "rejected the container: not today"),
        (json!({"Prepare": {"environment": {"A": "x".repeat(64 << 10)}}}), "failed in Prepare"),
        (json!({"Prepare": {"environment": {"MESOS_A": ""}}}), "sent an invalid response"),
        (json!({"Isolate": {"devices": [{"path": "null"}]}}), "sent an invalid response"),
    ];
    for (index, (script, expected)) in cases.iter().enumerate() {
        plugin.script(script.clone());
        assert_failed_with(&probe.run(touch(index)).await, &format!("plugin 'p' {expected}"));
        plugin.wait_for_containers(&cluster, 0);
    }
    assert!(!marker.exists());

    let check =
        cluster.mezzo(&["plugins", "check", "--call-timeout=60s", &plugin.address()]).unwrap();
    let table = String::from_utf8_lossy(&check.stdout);
    assert!(!check.status.success() && table.contains("must be absolute"), "{table}");

    plugin.script(json!({}));
    finishes(&mut probe, touch(cases.len())).await;
    assert!(marker.exists());
}

#[tokio::test]
async fn hanging_call_delays_neither_other_launches_nor_a_kill() {
    let mut cluster = start_master();
    let plugin = Plugin::scripted(&cluster, "p");
    plugin.script(json!({"Isolate": "hang"}));
    start_agent(&mut cluster, &[&plugin.flag()]);
    let mut probe = Probe::connect(&cluster).await;

    probe.launch(task("hanging").shell("true"));
    let hangs = || plugin.calls().iter().any(|entry| entry["hangs"] == true);
    probe.until_seen("the call to hang", hangs).await;

    plugin.script(json!({}));
    finishes(&mut probe, task("other").shell("true")).await;

    mezzo(&cluster, &["kill", "hanging"]);
    assert_eq!(probe.until_ended("hanging").await.state(), TaskState::TaskKilled);
    plugin.wait_for_containers(&cluster, 0);
}

#[tokio::test]
async fn launch_times_out_if_the_plugin_hangs_or_is_down() {
    let mut cluster = start_master();
    let mut plugin = Plugin::scripted(&cluster, "p");
    plugin.script(json!({"Describe": {"calls": ["ISOLATE"]}, "Isolate": "hang"}));
    start_agent(&mut cluster, &[&format!("--plugin=p={}", plugin.address())]);
    let mut probe = Probe::connect(&cluster).await;

    let message =
        format!("plugin 'p' did not answer Isolate within 2s; check {}", plugin.socket.display());
    assert_failed_with(&probe.run(task("hangs").shell("true")).await, &message);
    plugin.wait_for_row(&cluster, |row| row["state"] == "up" && row["last_error"].is_string());

    plugin.kill();
    plugin.wait_for_row(&cluster, |row| row["state"] == "down");
    assert_failed_with(&probe.run(task("down").shell("true")).await, &message);
}

#[tokio::test]
async fn ignored_failure_applies_nothing_but_a_rejection_still_counts() {
    let mut cluster = start_master();
    let plugin = Plugin::scripted(&cluster, "p");
    plugin.script(json!({"Prepare": {"environment": {"A": "1", "B=": "2"}}, "Attach": "fail"}));
    start_agent(&mut cluster, &[&format!("{},on-failure=ignore", plugin.flag())]);
    let mut probe = Probe::connect(&cluster).await;
    finishes(&mut probe, task("ignored").shell("! printenv A")).await;
    let metrics = cluster.get(cluster.agent_address(), "/metrics").unwrap();
    assert!(metrics.contains(r#"mezzo_plugin_ignored_failures_total{plugin="p"} 2"#), "{metrics}");
    plugin.script(json!({"Prepare": {"rejection": "not today"}}));
    assert_failed_with(&probe.run(task("rejected").shell("true")).await, "not today");
}

#[test]
fn new_agent_waits_for_its_plugin_and_refuses_conflicting_attributes() {
    let mut cluster = start_master();
    let mut plugin = Plugin::new(&cluster, "p", SCRIPTED.as_ref());
    let wait_for_log = |cluster: &Cluster, text, count| {
        wait(text, || (cluster.count_log_lines(Daemon::Agent, text) >= count).then_some(()));
    };

    cluster.set_agent_flags(&[&plugin.flag(), "--attributes=zone:z1"]);
    cluster.respawn(Daemon::Agent, &[]).unwrap();
    wait_for_log(&cluster, "waiting to register, because plugin 'p'", 1);

    cluster.end_agent(Signal::SIGTERM).unwrap();
    cluster.respawn(Daemon::Agent, &[]).unwrap();
    wait_for_log(&cluster, "waiting to register", 2);

    plugin.script(json!({"Describe": {"attributes": {"zone": "z2"}}}));
    plugin.restart();
    assert!(!cluster.wait_for_agent_exit().unwrap().success());
    wait_for_log(&cluster, "plugin 'p' adds the attribute 'zone'", 1);
}
