//! The series of single apps and jobs.

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Marathon, Options, http_get, retry};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{Fixture, sleeper, with};

const STORED_SERIES: [&str; 8] = [
    r#"app_down{app="/web",role="shop"} 0"#,
    r#"app_instances_ready{app="/web",role="shop"} 1"#,
    r#"app_down{app="/huge",role="shop"} 1"#,
    r#"app_instances_desired{app="/huge",role="shop"} 2"#,
    r#"job_success_timestamp_seconds{app="/good",role="shop"} "#,
    r#"job_last_run_succeeded{app="/bad",role="shop"} 0"#,
    r#"problem{app="/bad",role="shop",kind="job_failed"} 1"#,
    r#"problem{app="/web",role="shop",kind="release_failed"} 1"#,
];

fn wait_for_series(scheduler: &Marathon, expected: &[&str]) -> Result<String> {
    retry("the series", || {
        let metrics = http_get(scheduler.address(), "/metrics/prometheus")?;
        for series in expected {
            let line = format!("\nmezzo_marathon_{series}");
            ensure!(metrics.contains(&line), "{series} is not in:\n{metrics}");
        }
        Ok(metrics)
    })
}

#[test]
fn series_survive_a_failover_and_name_only_existing_visible_apps() -> Result<()> {
    let fixture = Fixture::start_with(Options::default(), &["--mesos-role=shop"]);
    let huge = with(sleeper("/huge", 2), json!({ "cpus": 1000 }));
    for app in [sleeper("/web", 1), sleeper("/old", 0), sleeper("/secret", 0), huge] {
        fixture.expect(201, "POST", "/v2/apps", &app);
    }
    for (job, command) in [("good", "true"), ("bad", "false")] {
        fixture.mezzo(&["job", "create", job, "--retries=0", "--", command]);
    }
    wait_for_series(&fixture.marathon, &STORED_SERIES[..2])?;

    let broken = json!({ "cmd": "false", "mezzo": { "maxFailures": 1, "minHealthyTime": 5 } });
    fixture.expect(200, "PUT", "/v2/apps/web?force=true", &broken);
    wait_for_series(&fixture.marathon, &STORED_SERIES)?;

    fixture.expect(200, "DELETE", "/v2/apps/old?force=true", &Value::Null);
    let failures = r#"app_task_failures_total{app="/bad",role="shop"} 1"#;
    let metrics = wait_for_series(&fixture.marathon, &[failures])?;
    assert!(metrics.contains("/secret") && !metrics.contains("/old"), "{metrics}");

    let rule = json!({ "principals": { "type": "NONE" }, "apps": { "values": ["/secret"] } });
    let acls = format!("--acls={}", json!({ "view_apps": [rule] }));
    let successor = Marathon::start(fixture.cluster.address(), &["--mesos-role=shop", &acls])?;
    fixture.marathon.signal(Signal::SIGTERM)?;
    let metrics = wait_for_series(&successor, &STORED_SERIES)?;
    assert!(!metrics.contains("/secret"), "{metrics}");

    let targets = http_get(fixture.cluster.address(), "/metrics/targets")?;
    assert!(targets.contains(successor.address()), "{targets}");
    Ok(())
}
