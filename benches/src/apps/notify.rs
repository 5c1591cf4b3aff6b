//! Measures the time from a job's failure to its message. Each failure reaches one webhook through
//! Mezzo, and another webhook through Prometheus and Alertmanager.
//!
//! Prometheus has the packaged rules, and Alertmanager has no group wait. The goal is 5 s.

use std::fs;
use std::net::Ipv4Addr;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Cluster, Marathon, Options, Webhook, eventually, http_get};
use serde_json::{Value, json};

use crate::conditions::Conditions;
use crate::launch::Sizes;
use crate::result::{Baseline, Goal, Measurement, median};
use crate::rivals::daemon::Daemon;
use crate::rivals::network::isolated;

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/prometheus/mezzo-rules.yml");
/// The interval of scrapes and of evaluations in the packaged configuration.
const INTERVAL: Duration = Duration::from_secs(10);
const GOAL_MS: f64 = 5000.0;

/// Runs `apps/notify`, in a network namespace in which the rivals' default ports are free.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    report(isolated(|| measure(if sizes.quick { 3 } else { 11 }))?);
    Ok(())
}

fn measure(rounds: u32) -> Result<Measurement> {
    let cluster = Cluster::start(Options::default())?;
    let scheduler = Marathon::start(cluster.address(), &[])?;
    let request = |method, path: &str, body| {
        let reply = scheduler.request(method, path, &body)?;
        ensure!(reply.status < 300, "{method} {path} failed: {reply:?}");
        Ok(())
    };
    request("PUT", "/mezzo/v1/notification-networks?network=127.0.0.1", Value::Null)?;

    let ours = Webhook::start(Ipv4Addr::LOCALHOST.into())?;
    let theirs = Webhook::start(Ipv4Addr::LOCALHOST.into())?;
    let _rivals = [start_alertmanager(&theirs)?, start_prometheus(&scheduler)?];

    let conditions = Conditions::now()?;
    let stamp = cluster.directory().join("failure");
    let mut mezzo_ms = Vec::new();
    let mut rival_ms = Vec::new();
    // The first round also waits until Prometheus has found its targets, and does not count.
    for round in 0..=rounds {
        // A round ends at an evaluation, so spread the failures evenly over the next interval.
        sleep(INTERVAL * round / rounds);

        // A replaced target need not wait a minute after the last round's message.
        let target = "/mezzo/v1/notifications/chat?cluster=true&force=true";
        request("POST", target, json!({"url": ours.url()}))?;
        let id = format!("/job-{round:02}");
        let command = format!("touch {}; exit 1", stamp.display());
        let job = json!({"id": id, "cmd": command, "cpus": 0.1, "mezzo": {"job": {"retries": 0}}});
        request("POST", "/mezzo/v1/apply", json!({"definition": job}))?;

        for (webhook, times_ms) in [(&ours, &mut mezzo_ms), (&theirs, &mut rival_ms)] {
            let time = arrival(webhook, &id)?.duration_since(fs::metadata(&stamp)?.modified()?)?;
            if round > 0 {
                times_ms.push(time.as_secs_f64() * 1e3);
            }
        }
    }

    Ok(Measurement {
        name: "apps/notify",
        value: median(&mezzo_ms),
        unit: "ms",
        goal: Some(Goal::AtMost(GOAL_MS)),
        baseline: Some(Baseline::paired(&mezzo_ms, &rival_ms)),
        conditions,
        note: format!(
            "from a job's last command to the webhook; baseline: Prometheus with the packaged \
             rules and intervals of {INTERVAL:?}, and Alertmanager without its group wait; \
             median, n = {rounds}"
        ),
    })
}

fn arrival(webhook: &Webhook, job: &str) -> Result<SystemTime> {
    eventually("the job's message", || {
        let requests = webhook.requests();
        Some(requests.iter().find(|request| request.body.to_string().contains(job))?.time)
    })
}

fn start_alertmanager(webhook: &Webhook) -> Result<Daemon> {
    let config = json!({
        "route": {"receiver": "chat", "group_by": ["..."], "group_wait": "0s"},
        "receivers": [{"name": "chat", "webhook_configs": [{"url": webhook.url()}]}],
    });
    let mut command = Command::new("prometheus-alertmanager");
    start(command.args(["--storage.path=data", "--cluster.listen-address="]), &config, 9093)
}

fn start_prometheus(scheduler: &Marathon) -> Result<Daemon> {
    let interval = format!("{}s", INTERVAL.as_secs());
    let config = json!({
        "global": {"scrape_interval": interval, "evaluation_interval": interval},
        "rule_files": [RULES],
        "alerting": {"alertmanagers": [{"static_configs": [{"targets": ["127.0.0.1:9093"]}]}]},
        "scrape_configs": [{
            "job_name": "mezzo",
            "metrics_path": "/metrics/prometheus",
            "static_configs": [{"targets": [scheduler.address()]}],
        }],
    });
    start(Command::new("prometheus").arg("--storage.tsdb.path=data"), &config, 9090)
}

fn start(command: &mut Command, config: &Value, port: u16) -> Result<Daemon> {
    let directory = Daemon::directory()?;
    fs::write(directory.path().join("config.yml"), config.to_string())?;
    let daemon = Daemon::start(command.arg("--config.file=config.yml"), directory)?;
    daemon.until_ready(|| http_get(&format!("127.0.0.1:{port}"), "/-/ready"))?;
    Ok(daemon)
}
