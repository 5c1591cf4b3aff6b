//! Log shipping to a real rsyslog.

mod rsyslog;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Cluster, Options, http_get};
use nix::sys::signal::Signal;
use serde_json::Value;

use self::rsyslog::Rsyslog;

const TCP: &str = "--log-sink=syslog+tcp://127.0.0.1:601";
const SMALL_FILES: &str = "--task-log-max-size=64KB";

fn start_cluster(flags: &[&str]) -> Result<Cluster> {
    let agent_flags = flags.iter().map(ToString::to_string).collect();
    Cluster::start(Options { agent_flags, ..Options::default() })
}

fn run(cluster: &Cluster, flags: &[&str], script: &str) -> Result<()> {
    let output = cluster.mezzo(&[&["run"], flags, &["--", "sh", "-c", script]].concat())?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

fn until_metric(cluster: &mut Cluster, name: &str, holds: impl Fn(f64) -> bool) -> Result<()> {
    cluster.wait(name, |cluster| {
        let snapshot = http_get(cluster.agent_address(), "/metrics/snapshot").ok()?;
        let snapshot: Value = serde_json::from_str(&snapshot).ok()?;
        holds(snapshot[format!("slave/log_sink_{name}")].as_f64()?).then_some(())
    })
}

#[test]
fn numbered_lines_of_ended_task_survive_rotations_and_killed_agent() -> Result<()> {
    let mut rsyslog = Rsyslog::prepare()?;
    let mut cluster = start_cluster(&[TCP, SMALL_FILES])?;
    let script = "seq -f %0250g 1000; until [ -e stdout.3 ]; do sleep 0.1; done";
    run(&cluster, &["--name=count"], script)?;
    until_metric(&mut cluster, "lag_bytes", |bytes| bytes >= 251_000.0)?;
    cluster.kill_agent()?;
    rsyslog.start()?;
    cluster.start_agent()?;
    let expected = Vec::from_iter((1..=1000).map(|number| format!("{number:0250}")));
    cluster.wait("all lines", |_| (rsyslog.lines("count", "stdout") == expected).then_some(()))?;
    until_metric(&mut cluster, "lag_bytes", |bytes| bytes == 0.0)
}

#[test]
fn running_and_short_tasks_are_shipped_once_tls_sink_is_configured() -> Result<()> {
    let mut rsyslog = Rsyslog::prepare()?;
    rsyslog.start()?;
    let mut cluster = start_cluster(&[])?;
    run(&cluster, &["-d", "--name=old"], "echo first; while sleep 0.1; do echo more; done")?;

    cluster.kill_agent()?;
    let pem = rsyslog.path("identity.pem");
    let sink = "--log-sink=syslog+tls://127.0.0.1:6514";
    cluster.set_agent_flags(&[sink, "--log-sink-ca", &pem, "--log-sink-identity", &pem]);
    cluster.start_agent()?;

    run(&cluster, &["--name=short"], "printf unfinished >&2")?;
    cluster.wait("the last line", |_| {
        (rsyslog.lines("short", "stderr").last()? == "unfinished").then_some(())
    })?;

    let known = rsyslog.lines("old", "stdout").len();
    cluster.wait("a new line", |_| (rsyslog.lines("old", "stdout").len() > known).then_some(()))?;
    assert_eq!(rsyslog.lines("old", "stdout")[0], "first");
    Ok(())
}

#[test]
fn frozen_sink_delays_no_task_and_its_unread_lines_are_repeated() -> Result<()> {
    let mut rsyslog = Rsyslog::prepare()?;
    rsyslog.start()?;
    let sink = format!("--log-sink=unix://{}", rsyslog.path("socket"));
    let mut cluster = start_cluster(&[&sink, SMALL_FILES, "--task-log-files=1"])?;
    until_metric(&mut cluster, "connected", |connected| connected == 1.0)?;

    rsyslog.signal(Signal::SIGSTOP)?;
    run(&cluster, &["--name=unread"], "echo hello")?;
    until_metric(&mut cluster, "sent_bytes", |bytes| bytes >= 6.0)?;

    let script = "seq -f %099g 8000; until grep -qs 07500 stdout.1; do sleep 0.1; done; echo rotated >&2; sleep 600";
    run(&cluster, &["-d", "--name=flood"], script)?;
    cluster.wait("rotation to delete output", |cluster| {
        let logs = cluster.mezzo(&["logs", "flood"]).ok()?;
        String::from_utf8_lossy(&logs.stderr).contains("rotated\n").then_some(())
    })?;
    ensure!(cluster.mezzo(&["kill", "flood"])?.status.success());
    cluster
        .wait("the task to end", |cluster| cluster.container_cgroups().is_empty().then_some(()))?;

    rsyslog.kill();
    rsyslog.start()?;
    cluster.wait("the repetition", |_| {
        (rsyslog.lines("unread", "stdout") == ["hello"]).then_some(())
    })?;
    until_metric(&mut cluster, "skipped_bytes", |bytes| bytes > 0.0)?;
    until_metric(&mut cluster, "lag_bytes", |bytes| bytes == 0.0)
}

#[test]
fn quiet_task_overtakes_backlog_of_flood() -> Result<()> {
    let mut rsyslog = Rsyslog::prepare()?;
    rsyslog.start()?;
    let mut cluster = start_cluster(&[TCP])?;
    run(&cluster, &["-d", "--name=flood"], "yes '' | head -c 30M; sleep 600")?;
    until_metric(&mut cluster, "lag_bytes", |bytes| bytes > 20e6)?;
    run(&cluster, &["--name=quiet"], "echo hello")?;
    cluster.wait("the quiet task's line", |_| {
        (rsyslog.lines("quiet", "stdout") == ["hello"]).then_some(())
    })?;
    until_metric(&mut cluster, "lag_bytes", |bytes| bytes > 10e6)
}

#[test]
fn empty_lines_use_up_only_the_rate_of_their_own_role() -> Result<()> {
    let mut rsyslog = Rsyslog::prepare()?;
    rsyslog.start()?;
    let mut cluster = start_cluster(&[TCP, "--log-sink-rate=1KB"])?;

    // The output fits into the burst, but its messages need over half an hour.
    run(&cluster, &["--name=flood", "--role=shop/web"], "yes '' | head -c 9000")?;
    until_metric(&mut cluster, "throttled_chunks", |chunks| chunks > 0.0)?;

    run(&cluster, &["--name=quiet", "--role=bank"], "echo hello")?;
    cluster.wait("the other role's line", |_| {
        (rsyslog.lines("quiet", "stdout") == ["hello"]).then_some(())
    })?;
    assert!(rsyslog.lines("flood", "stdout").len() < 2000);

    let metrics = http_get(cluster.agent_address(), "/metrics")?;
    assert!(metrics.contains(r#"mezzo_log_sink_throttled{role="shop"} 1"#), "{metrics}");
    Ok(())
}
