//! Bad updates, growth, a task that overfills a volume, and a restore of the masters.

use std::fs;

use anyhow::{Context, Result};
use mezzo_tests_harness::{ServiceCluster, ServiceOptions, ServiceTestbed, http_get};
use serde_json::Value;

use super::{GROWING, nodes, waits_because};

/// Creates the service `db` on one agent.
fn start() -> Result<ServiceCluster> {
    // The command line reads logs from the agent, so the agent needs a host name that resolves.
    let flags = ["--hostname=127.0.0.1", "--container-disk-watch-interval=200ms"];
    let agent_flags = flags.map(str::to_owned).into();
    let options = ServiceOptions { agents: 1, agent_flags, ..Default::default() };
    let cluster = ServiceCluster::start(options)?;
    cluster.create(GROWING, "db", "")?;
    Ok(cluster)
}

fn field(status: &Value, name: &str) -> Vec<Value> {
    nodes(status, "web").iter().map(|node| node[name].clone()).collect()
}

#[test]
fn bad_update_is_rolled_back_and_volumes_grow() -> Result<()> {
    let cluster = start()?;
    let before = cluster.status("db")?;
    let error = cluster.mezzo("service update db --set threads=many --wait").unwrap_err();
    assert!(error.to_string().contains("web-0 printed: error: many is not a number"), "{error}");
    let report = String::from_utf8(cluster.try_mezzo("status")?.stdout)?;
    assert!(report.contains("db: update has failed, 1 of 2 nodes is down"), "{report}");
    cluster.mezzo("service rollback db --wait")?;
    let found = cluster.try_mezzo("service logs db web-0 --grep ^error")?;
    let found = String::from_utf8([found.stdout, found.stderr].concat())?;
    assert!(found.contains(" | error: many is not a number"), "{found}");
    assert_eq!(field(&cluster.status("db")?, "task")[1], field(&before, "task")[1]);

    let error = cluster.mezzo("service run db fill --wait").unwrap_err();
    assert!(error.to_string().contains("Disk limit exceeded"), "{error}");
    cluster.mezzo("service plan cancel db fill")?;
    cluster.mezzo("service update db --set disk=64 --set mem=96 --wait")?;
    cluster.mezzo("service run db fill --set seconds=1 --wait")?;
    let after = cluster.wait_until_ready("db")?;
    assert_eq!(field(&after, "id"), field(&before, "id"));
    let port = field(&after, "ports")[0]["http"].as_u64().context("no port")?;
    assert_eq!(http_get(&format!("127.0.0.1:{port}"), "/note")?.trim(), "web-0");
    Ok(())
}

#[test]
fn restore_of_the_masters_holds_a_service_until_it_is_adopted() -> Result<()> {
    let mut cluster = start()?;
    let backup = cluster.master.directory().join("backup");
    cluster.mezzo(&format!("log backup {}", backup.display()))?;
    cluster.mezzo("service update db --set threads=2 --set servers=3 --wait")?;
    cluster.mezzo("service node replace db web-1 --delete-data --wait")?;
    let before = cluster.wait_until_ready("db")?;

    cluster.kill_scheduler();
    cluster.master.kill_master()?;
    let work_dir = cluster.master.master_work_dir();
    fs::remove_dir_all(&work_dir)?;
    cluster.mezzo(&format!(
        "log restore {} --work-dir {} --secrets-key {}",
        backup.display(),
        work_dir.display(),
        cluster.master.directory().join("secrets-key").display()
    ))?;

    cluster.master.start_master()?;
    cluster.start_scheduler()?;
    let tasks = field(&before, "task");
    let names = Vec::from_iter(tasks.iter().flat_map(Value::as_str));
    cluster.wait_for("db", |status| names.iter().all(|task| waits_because(status, task)))?;

    cluster.mezzo("service update db --set threads=2")?;
    // The scheduler needs an offer from the agent first.
    cluster.wait_for("db", |_| cluster.mezzo("service adopt db --dry-run").is_ok())?;
    cluster.mezzo("service adopt db --wait")?;
    let after = cluster.wait_until_ready("db")?;
    assert_eq!(field(&after, "id"), field(&before, "id"));
    assert_eq!(field(&after, "ports"), field(&before, "ports"));
    assert!(field(&after, "task").iter().all(|task| !tasks.contains(task)));
    Ok(())
}
