//! `mezzo agent prepare-shutdown`, without systemd.

use mezzo_tests_harness::Options;
use serde_json::json;

use super::traffic::{Load, routed_app};
use super::{Fixture, routed, wait, web_server, with};

/// A server that needs time to stop. It answers with the starts and clean stops that its volume has
/// seen.
const DATABASE: &str = r#"
    trap 'sleep 1; echo stopped >>data/index.html; exit' TERM
    echo started >>data/index.html
    busybox httpd -f -p "$PORT0" -h data & wait"#;

#[track_caller]
fn prepare_shutdown(fixture: &Fixture, flags: &[&str]) -> String {
    let directory = format!("--runtime-dir={}/run", fixture.cluster.directory().display());
    fixture.mezzo(&[&["agent", "prepare-shutdown", &directory], flags].concat())
}

#[track_caller]
fn assert_clean_restarts(fixture: &Fixture, count: usize) {
    let journal =
        wait("the database", || routed(fixture.marathon.router_address(), "db.localhost"));
    assert_eq!(journal, "started\nstopped\n".repeat(count) + "started\n");
}

#[test]
fn shutdown_moves_apps_and_stops_database_even_without_master() -> anyhow::Result<()> {
    let mut fixture = Fixture::start_with(Options::default(), &["--lease-timeout=600secs"]);
    let volume = json!({ "containerPath": "data", "mode": "RW", "persistent": { "size": 32 } });
    let database = json!({
        "cmd": DATABASE,
        "container": { "type": "MESOS", "volumes": [volume] },
        "taskKillGracePeriodSeconds": 60,
        "mezzo": { "routes": ["db.localhost"] },
    });
    fixture.deploy(&with(web_server("/db", 1, ""), database));
    fixture.deploy(&routed_app(1, "hello"));
    let original = fixture.task_ids("/web");
    let _second_agent = fixture.add_agent(&[]);

    let load = Load::start(&fixture.marathon, "/");
    assert_eq!(prepare_shutdown(&fixture, &[]).trim(), "the machine can shut down");
    assert!(fixture.task_ids("/web").is_disjoint(&original));
    assert!(fixture.task_ids("/db").is_empty());
    load.finish();

    // Only the restarted agent can tell the restarted master about the shutdown.
    fixture.cluster.kill_agent()?;
    fixture.cluster.kill_master()?;
    fixture.cluster.start_master()?;
    fixture.cluster.start_agent_alone()?;
    wait("the announcement", || fixture.mezzo(&["agents"]).contains("shutting down").then_some(()));

    prepare_shutdown(&fixture, &["--cancel"]);
    assert_clean_restarts(&fixture, 1);

    fixture.cluster.kill_master()?;
    let summary = prepare_shutdown(&fixture, &[]);
    assert!(summary.contains("no scheduler has confirmed the end of 1 task"), "{summary}");

    prepare_shutdown(&fixture, &["--cancel"]);
    fixture.cluster.start_master()?;
    assert_clean_restarts(&fixture, 2);
    Ok(())
}
