//! Faults of the primary.

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{
    JoinedServiceCluster, PostgresApp, PostgresTools, ServiceTestbed, retry,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::services::postgres::{create_and_write, query, query_with, start};
use crate::services::{faults, leader, text};

const INSERT: &str = "INSERT INTO visits DEFAULT VALUES";
const SLEEP: &str = "SELECT pg_sleep(3600)";

#[test]
fn faults_keep_commits() -> Result<()> {
    let mut cluster = start(4)?;
    let mut ledger = create_and_write(&cluster, "")?;
    faults::survive_all(&mut cluster, &mut ledger, "server", "max_connections=60")?;
    ledger.verify(&cluster)
}

#[test]
fn apps_continue_after_power_loss_without_a_restart() -> Result<()> {
    let mut cluster = start(3)?;
    let mut ledger = create_and_write(&cluster, "")?;
    let tools = PostgresTools::install()?;
    let web = PostgresApp::create(&cluster, &tools, "web", "service://db/url")?;
    let report = PostgresApp::create(&cluster, &tools, "report", "service://db/libpq_url")?;
    web.execute(&cluster, "CREATE TABLE visits ()")?;

    // One app is idle at the power loss, and the other app awaits an answer.
    let primary = leader(&cluster.status("db")?, "server");
    report.begin(&cluster, SLEEP)?;
    retry("the long query", || {
        let sql = format!("SELECT 1 FROM pg_stat_activity WHERE query = '{SLEEP}'");
        ensure!(!query(&cluster, "db", &sql)?.is_empty(), "the query has not begun");
        Ok(())
    })?;
    cluster.agent_of(&primary)?.power_off()?;

    for app in [&web, &report] {
        retry("a write", || app.execute(&cluster, INSERT)).with_context(|| cluster.logs())?;
    }
    ledger.progress(&cluster)?;

    // The old primary returns as a replica, and later takes over again.
    cluster.agent_of(&primary)?.power_on()?;
    cluster.wait_until_ready("db")?;
    let successor = leader(&cluster.status("db")?, "server");
    assert_ne!(successor["name"], primary["name"]);
    ledger.operate(&cluster, &format!("node restart db {}", text(&successor["name"])))?;

    for app in [&web, &report] {
        retry("a write", || app.execute(&cluster, INSERT)).with_context(|| cluster.logs())?;
        app.check_never_restarted(&cluster)?;
    }
    ledger.verify(&cluster)
}

#[test]
fn paused_primary_loses_its_name_and_no_commit() -> Result<()> {
    let cluster = start(3)?;
    let mut ledger = create_and_write(&cluster, "")?;

    let primary = leader(&cluster.status("db")?, "server");
    cluster.signal(&primary, Signal::SIGSTOP)?;
    wait_for_successor(&cluster, &primary)?;
    ledger.progress(&cluster)?;
    cluster.signal(&primary, Signal::SIGCONT)?;
    cluster
        .wait_for("db", |status| status["state"] == "ready" && is_replica(&cluster, &primary))?;

    // Without Patroni, nothing tells PostgreSQL that it is deposed. It gets no commit confirmed.
    let primary = leader(&cluster.status("db")?, "server");
    let patroni = patroni_of(&cluster, &primary)?;
    kill(patroni, Signal::SIGSTOP)?;
    wait_for_successor(&cluster, &primary)?;
    let deposed = format!("hostaddr={}", text(&primary["address"]));
    assert!(query_with(&cluster, "db", &deposed, "CREATE TABLE doomed ()").is_err());
    ledger.progress(&cluster)?;

    kill(patroni, Signal::SIGCONT)?;
    cluster
        .wait_for("db", |status| status["state"] == "ready" && is_replica(&cluster, &primary))?;
    ledger.verify(&cluster)
}

/// Waits until another server leads, and each agent resolves the primary's name only to that server.
fn wait_for_successor(cluster: &JoinedServiceCluster, deposed: &Value) -> Result<()> {
    let status = cluster.wait_for("db", |status| {
        let leader = leader(status, "server");
        leader["leader"] == true && leader["name"] != deposed["name"]
    })?;
    let expected = leader(&status, "server")["address"].clone();

    for agent in &cluster.agents {
        retry("the primary's name", || {
            let answer = agent.script("dig @127.0.53.1 +short primary.db.services.mesos")?;
            ensure!(expected == answer.trim(), "the name has the addresses {answer:?}");
            Ok(())
        })?;
    }
    Ok(())
}

fn is_replica(cluster: &JoinedServiceCluster, node: &Value) -> bool {
    let Ok(password) = cluster.endpoint("db", "admin_password") else { return false };
    let address = text(&node["address"]);
    let options = format!(
        "hostaddr={address} user=postgres password={password} target_session_attrs=standby"
    );
    query_with(cluster, "db", &options, "SELECT 1").is_ok()
}

fn patroni_of(cluster: &JoinedServiceCluster, node: &Value) -> Result<Pid> {
    let is_patroni = |pid: &Pid| {
        let command = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        command.split('\0').take(3).any(|word| word.ends_with("patroni"))
    };
    cluster.processes(node)?.into_iter().find(is_patroni).context("the node runs no Patroni")
}
