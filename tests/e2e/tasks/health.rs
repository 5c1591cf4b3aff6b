//! Health checks and general checks: reporting, killing unhealthy tasks, and surviving agent
//! restarts.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use mezzo_sdk::v1::{TaskState, TaskStatus, task_status::Reason};
use mezzo_sdk::{Check, CheckPort, HealthCheck};
use mezzo_tests_harness::{Cluster, Options};

use crate::framework::{Probe, task};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Configures a check with no delay, a short interval and no grace period.
fn eager_health_check(check: HealthCheck) -> HealthCheck {
    check.delay(Duration::ZERO).interval(CHECK_INTERVAL).grace(Duration::ZERO)
}

fn eager_check(check: Check) -> Check {
    check.delay(Duration::ZERO).interval(CHECK_INTERVAL)
}

/// A file that makes a task's check succeed while it exists.
struct Switch(PathBuf);

impl Switch {
    fn new(cluster: &Cluster, name: &str) -> Switch {
        Switch(cluster.directory().join(name))
    }

    fn on(&self) {
        fs::write(&self.0, "").expect("the write should succeed");
    }

    fn off(&self) {
        fs::remove_file(&self.0).expect("the file should be removed");
    }

    fn path(&self) -> String {
        self.0.display().to_string()
    }

    fn check(&self) -> HealthCheck {
        HealthCheck::shell(format!("test -e {}", self.path()))
    }
}

fn updates<'p>(probe: &'p Probe, task: &str) -> &'p [TaskStatus] {
    probe.updates.get(task).map_or(&[], Vec::as_slice)
}

/// Returns the reported health values of a task, in order.
fn health(probe: &Probe, task: &str) -> Vec<bool> {
    // Skip duplicates: the agent may resend an update after a restart.
    let mut seen_uuids = BTreeSet::new();
    let health_updates = updates(probe, task).iter().filter(|status| {
        seen_uuids.insert(status.uuid.clone())
            && status.state() == TaskState::TaskRunning
            && status.reason.is_some()
            && status.reason() == Reason::TaskHealthCheckStatusUpdated
    });
    health_updates.filter_map(|status| status.healthy).collect()
}

fn agent_metric(cluster: &Cluster, name: &str) -> f64 {
    let text =
        cluster.get(cluster.agent_address(), "/metrics/snapshot").expect("GET should succeed");
    let metrics: serde_json::Value = serde_json::from_str(&text).expect("the JSON should parse");
    metrics[name].as_f64().unwrap_or_else(|| panic!("{name} in {text}"))
}

#[tokio::test]
async fn kills_task_after_three_failed_health_checks() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let up = Switch::new(&cluster, "up");
    up.on();
    let mut probe = Probe::connect(&cluster).await;

    let server = "trap 'exit 0' TERM; while :; do sleep 1000 & wait; done";
    probe.launch(task("t").shell(server).health_check(eager_health_check(up.check())));
    probe.until("the task to be healthy", |probe| health(probe, "t") == [true]).await;
    let output = cluster.mezzo(&["ps"]).expect("mezzo should run");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(stdout.contains(" healthy "), "{stdout}");

    up.off();
    let final_status = probe.until_ended("t").await;
    assert_eq!(health(&probe, "t"), [true, false, false, false]);
    // The task exits with 0 on SIGTERM, but is still reported as killed.
    assert_eq!(final_status.state(), TaskState::TaskKilled, "{final_status:?}");
    assert_eq!(
        (final_status.healthy, final_status.reason),
        (Some(false), None),
        "{final_status:?}"
    );

    let running = |status: &&TaskStatus| status.state() == TaskState::TaskRunning;
    let last = updates(&probe, "t").iter().rev().find(running);
    let message = last.expect("the task should have a status update").message().to_owned();
    let expected = "The health check failed 3 times in a row: the command exited with status 1";
    assert_eq!(message, expected);

    assert!(agent_metric(&cluster, "slave/health_checks_failed") >= 3.0);
    assert!(
        agent_metric(&cluster, "slave/health_checks")
            > agent_metric(&cluster, "slave/health_checks_failed")
    );
}

#[tokio::test]
async fn grace_period_ends_at_first_success() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let up = Switch::new(&cluster, "up");
    let mut probe = Probe::connect(&cluster).await;

    let check = eager_health_check(up.check()).grace(Duration::from_secs(3600));
    probe.launch(task("t").shell("exec sleep 1000").health_check(check));
    probe.until_running("t").await;
    cluster
        .wait("failed health checks within the grace period", |cluster| {
            (agent_metric(cluster, "slave/health_checks_failed") >= 5.0).then_some(())
        })
        .expect("the wait should succeed");

    up.on();
    probe.until("the first health status", |probe| !health(probe, "t").is_empty()).await;
    assert_eq!(health(&probe, "t"), [true]);

    up.off();
    let final_status = probe.until_ended("t").await;
    assert_eq!(health(&probe, "t"), [true, false, false, false]);
    assert_eq!(final_status.state(), TaskState::TaskKilled);
}

#[tokio::test]
async fn health_checks_survive_agent_restart() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let up = Switch::new(&cluster, "up");
    up.on();
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("t").shell("exec sleep 1000").health_check(eager_health_check(up.check())));
    probe.until("the task to be healthy", |probe| health(probe, "t") == [true]).await;

    cluster.kill_agent().expect("the agent should be killed");
    cluster.start_agent().expect("the agent should start");
    cluster
        .wait("health checks by the restarted agent", |cluster| {
            (agent_metric(cluster, "slave/health_checks") >= 2.0).then_some(())
        })
        .expect("the wait should succeed");
    assert_eq!(
        health(&probe, "t"),
        [true],
        "an unchanged health status should not be reported again"
    );

    up.off();
    let final_status = probe.until_ended("t").await;
    assert_eq!(health(&probe, "t"), [true, false, false, false]);
    assert_eq!((final_status.state(), final_status.healthy), (TaskState::TaskKilled, Some(false)));
}

/// Returns the command of a web server. `/health` and `/ready` return 200 while a file of that name
/// exists, and 503 otherwise.
fn web_server(switches: &str) -> String {
    format!(
        "exec python3 -c \"
import http.server, os
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200 if os.path.exists('{switches}' + self.path) else 503)
        self.end_headers()
    def log_message(self, *_): pass
http.server.ThreadingHTTPServer(('127.0.0.1', int(os.environ['PORT0'])), Handler).serve_forever()
\""
    )
}

#[tokio::test]
async fn http_checks_report_health_and_readiness() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let healthy = Switch::new(&cluster, "health");
    let ready = Switch::new(&cluster, "ready");
    healthy.on();
    let mut probe = Probe::connect(&cluster).await;

    let server = web_server(&cluster.directory().display().to_string());
    // The grace period covers the failures until the server listens.
    let check = eager_health_check(HealthCheck::http(CheckPort::Own(0), "/health"));
    let check = check.grace(Duration::from_secs(3600));
    let readiness = eager_check(Check::http(CheckPort::Own(0), "/ready"));
    probe.launch(task("web").ports(1).shell(server).health_check(check).check(readiness));

    let code = |probe: &Probe| {
        let http = updates(probe, "web").last()?.check_status?.http?;
        http.status_code
    };
    probe
        .until("the check to report that the task is not ready", |probe| code(probe) == Some(503))
        .await;
    let first = &updates(&probe, "web")[0];
    let empty = first
        .check_status
        .and_then(|status| status.http)
        .expect("the first update should have an HTTP check status");
    assert_eq!(empty.status_code, None);
    probe.until("the task to be healthy", |probe| health(probe, "web") == [true]).await;

    ready.on();
    probe
        .until("the check to report that the task is ready", |probe| code(probe) == Some(200))
        .await;
    let status = updates(&probe, "web").last().expect("the task should have a status update");
    assert_eq!(status.reason(), Reason::TaskCheckStatusUpdated);
    assert_eq!(status.healthy, Some(true), "a check update should keep the health status");
    let output = cluster.mezzo(&["ps"]).expect("mezzo should run");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(stdout.contains("healthy, HTTP 200"), "{stdout}");

    healthy.off();
    let final_status = probe.until_ended("web").await;
    assert_eq!((final_status.state(), final_status.healthy), (TaskState::TaskKilled, Some(false)));
    // The terminal update has no check result.
    let http = final_status
        .check_status
        .and_then(|status| status.http)
        .expect("the last update should have an HTTP check status");
    assert_eq!(http.status_code, None);
}

#[tokio::test]
async fn tcp_check_fails_without_listener() {
    // Avoid the default port range. A server of a concurrent test could listen there and make the
    // check succeed.
    let resources = "cpus:64;mem:65536;disk:65536;ports:[30900-30999]".to_owned();
    let cluster = Cluster::start(Options { resources, ..Options::default() })
        .expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;

    let check = eager_health_check(HealthCheck::tcp(CheckPort::Own(0))).consecutive_failures(2);
    let no_listener = task("deaf").ports(1).shell("exec sleep 1000").health_check(check.clone());
    let final_status = probe.run(no_listener).await;
    assert_eq!(health(&probe, "deaf"), [false, false]);
    assert_eq!((final_status.state(), final_status.healthy), (TaskState::TaskKilled, Some(false)));

    let server = "exec python3 -c \"import os, socket, time
s = socket.create_server(('127.0.0.1', int(os.environ['PORT0']))); time.sleep(1000)\"";
    let check = check.grace(Duration::from_secs(3600));
    probe.launch(task("server").ports(1).shell(server).health_check(check));
    probe.until("the task to be healthy", |probe| health(probe, "server") == [true]).await;
}

/// A check that hangs counts as a failure, and its processes are cleaned up.
#[tokio::test]
async fn hanging_check_kills_task_and_is_cleaned_up() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;

    let hang = HealthCheck::shell("setsid sleep 1234567 & sleep 1234567");
    let check =
        eager_health_check(hang).timeout(Duration::from_millis(300)).consecutive_failures(1);
    let final_status = probe.run(task("t").shell("exec sleep 1000").health_check(check)).await;
    assert_eq!((final_status.state(), final_status.healthy), (TaskState::TaskKilled, Some(false)));
    let messages = updates(&probe, "t").iter().filter_map(|status| status.message.as_deref());
    let messages: Vec<&str> = messages.collect();
    assert!(
        messages.contains(&"The health check failed: timed out after 0.3 s (timeout_seconds)"),
        "{messages:?}"
    );

    cluster
        .wait("the cgroups to be removed", |cluster| {
            cluster.container_cgroups().is_empty().then_some(())
        })
        .expect("the wait should succeed");
}

#[tokio::test]
async fn rejects_invalid_check_with_reason() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;

    // `Own(0)` means the first port allocated to the task, but this task requests no ports.
    let check = HealthCheck::tcp(CheckPort::Own(0));
    let final_status = probe.run(task("t").shell("true").health_check(check)).await;
    assert_eq!(
        (final_status.state(), final_status.reason()),
        (TaskState::TaskError, Reason::TaskInvalid)
    );
    let expected =
        "task 't' is invalid: health_check.tcp.port is 0, but it must be between 1 and 65535";
    assert_eq!(final_status.message(), expected);
}

#[tokio::test]
async fn run_applies_health_check_flags() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let run = cluster
        .mezzo(&[
            "run",
            "--name",
            "sick",
            "--health-cmd",
            "exit 9",
            "--health-delay",
            "0",
            "--health-interval",
            "100ms",
            "--health-start-period",
            "0",
            "--health-retries",
            "2",
            "--",
            "sleep",
            "1000",
        ])
        .expect("mezzo should run");
    assert_eq!(run.status.code(), Some(128 + 15), "{run:?}");
    let stderr = String::from_utf8_lossy(&run.stderr).into_owned();
    assert!(stderr.contains("sick was killed because its health check failed"), "{stderr}");
}
