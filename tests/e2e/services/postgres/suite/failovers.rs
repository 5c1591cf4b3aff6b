//! Faults of the primary.

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{
    JoinedServiceCluster, PostgresApp, PostgresTools, ServiceTestbed, retry,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::enrollment::assert_contains;
use crate::services::postgres::{
    UNCONFIRMED, as_superuser, create_and_write, query, query_with, servers, start,
};
use crate::services::{all_nodes, faults, leader, nodes, text, waits_because};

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
    let create_app = |name, endpoint| {
        let secret = format!("--secret DATABASE_URL=service://db/{endpoint}");
        PostgresApp::create(&cluster, &tools, name, &secret)
    };
    let web = create_app("web", "url")?;
    let report = create_app("report", "libpq_url")?;
    web.execute(&cluster, "CREATE TABLE visits ()")?;

    // One app is idle at the power loss, and the other app awaits an answer.
    let [primary, _] = servers(&cluster)?;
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
    wait_until_replica(&cluster, &primary)?;
    let [successor, _] = servers(&cluster)?;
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

    let [primary, _] = servers(&cluster)?;
    cluster.signal(&primary, Signal::SIGSTOP)?;
    wait_for_successor(&cluster, &primary)?;
    ledger.progress(&cluster)?;
    cluster.signal(&primary, Signal::SIGCONT)?;
    wait_until_replica(&cluster, &primary)?;

    // Without Patroni, nothing tells PostgreSQL that it is deposed. It gets no commit confirmed.
    let [primary, _] = servers(&cluster)?;
    let patroni = patroni_of(&cluster, &primary)?;
    kill(patroni, Signal::SIGSTOP)?;
    wait_for_successor(&cluster, &primary)?;
    let deposed = format!("hostaddr={}", text(&primary["address"]));
    let error = query_with(&cluster, "db", &deposed, "CREATE TABLE doomed ()").unwrap_err();
    assert_contains(&error.to_string(), UNCONFIRMED);
    ledger.progress(&cluster)?;

    kill(patroni, Signal::SIGCONT)?;
    wait_until_replica(&cluster, &primary)?;
    ledger.verify(&cluster)
}

#[test]
fn last_machine_continues_after_forced_replacements() -> Result<()> {
    let mut cluster = start(3)?;
    let mut ledger = create_and_write(&cluster, "")?;
    let [_, survivor] = servers(&cluster)?;
    let status = cluster.status("db")?;
    let is_lost = |node: &&Value| node["agent"] != survivor["agent"];

    // Each machine has a member of etcd, so the primary and the majority are lost together.
    for member in nodes(&status, "etcd").iter().filter(is_lost) {
        cluster.destroy_agent(member)?;
    }
    cluster.add_agent()?;
    cluster.add_agent()?;
    cluster.wait_for("db", |status| waits_because(status, "majority"))?;

    for node in all_nodes(&status).iter().filter(is_lost) {
        cluster.mezzo(&format!("service node replace db {} --force", text(&node["name"])))?;
    }
    let [primary, _] = servers(&cluster)?;
    assert_eq!(primary["id"], survivor["id"]);
    ledger.progress(&cluster)?;
    ledger.verify(&cluster)
}

/// Waits until another server leads, and all agents resolve the primary's name only to that server.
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

/// Waits until the service is ready, and `server` itself confirms that it is a replica.
fn wait_until_replica(cluster: &JoinedServiceCluster, server: &Value) -> Result<()> {
    let address = text(&server["address"]);
    let options =
        format!("{} hostaddr={address} target_session_attrs=standby", as_superuser(cluster)?);
    let is_replica = || query_with(cluster, "db", &options, "SELECT 1").is_ok();
    cluster.wait_for("db", |status| status["state"] == "ready" && is_replica()).map(drop)
}

fn patroni_of(cluster: &JoinedServiceCluster, node: &Value) -> Result<Pid> {
    let is_patroni = |pid: &Pid| {
        let command = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        command.split('\0').take(3).any(|word| word.ends_with("patroni"))
    };
    cluster.processes(node)?.into_iter().find(is_patroni).context("the node runs no Patroni")
}
