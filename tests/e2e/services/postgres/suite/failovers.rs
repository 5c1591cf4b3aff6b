//! Faults of the primary.
//!
//! The primary renews its lease in etcd every 4 s. The lease lasts 20 s, which is Patroni's
//! minimum. A replica is ready only while it follows the primary, and a failover would find a
//! successor.
//!
//! - A primary that is cut off acknowledges no further commit. A paused primary can still answer
//!   with old data. `pg_rewind` removes its unacknowledged commits; if that fails, the server
//!   copies the new primary.
//! - The primary keeps WAL of up to a quarter of `disk` for a replica that is down. Beyond that,
//!   the plan `reclone` replaces the replica's data.
//! - After the forced replacement of two members of etcd, the third continues alone. All three must
//!   be replaced while the primary runs, because Patroni then no longer knows which replica is
//!   complete.
//! - With `synchronous=false`, a replica that is more than 16 MiB behind takes over only after the
//!   forced replacement of the primary. A transaction with `synchronous_commit=off`, or one that is
//!   cancelled while its commit waits, can be lost in any mode.

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{
    JoinedServiceCluster, PostgresApp, PostgresTools, ServiceTestbed, retry,
};
use nix::sys::signal::{Signal, kill};
use serde_json::Value;

use crate::enrollment::assert_contains;
use crate::services::ledger::Ledger;
use crate::services::postgres::{
    UNCONFIRMED, as_superuser, create_and_write, process_of, query, query_from, query_with,
    servers, start,
};
use crate::services::{all_nodes, faults, leader, nodes, text, waits_because};

const INSERT: &str = "INSERT INTO visits DEFAULT VALUES";
const SLEEP: &str = "SELECT pg_sleep(3600)";
const DOOMED: &str = "CREATE TABLE doomed ()";
/// Writes WAL without a commit, which would wait for the replica.
const FIVE_SEGMENTS: &str =
    "SELECT pg_logical_emit_message(false, 'lag', ''), pg_switch_wal() FROM generate_series(1, 5)";
/// The 16 MiB that an asynchronous replica may lag, and more than a socket's buffer holds.
const LAG_BYTES: u64 = 48 << 20;
/// A part of Patroni's command line.
const PATRONI: &str = "-m patroni";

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
fn replica_takes_over_from_a_silent_primary_with_all_commits() -> Result<()> {
    let mut cluster = start(3)?;
    let mut ledger = create_and_write(&cluster, "")?;

    pause_primary(&cluster, &mut ledger)?;
    pause_patroni(&cluster, &mut ledger)?;
    cut_primary_off(&mut cluster, &mut ledger)?;
    lose_primary_while_replica_lags(&mut cluster, &mut ledger)?;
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
        cluster.mezzo(&format!(
            "service node replace db {} --force --delete-data",
            text(&node["name"])
        ))?;
    }
    let [primary, _] = servers(&cluster)?;
    assert_eq!(primary["id"], survivor["id"]);
    ledger.progress(&cluster)?;
    ledger.verify(&cluster)
}

fn pause_primary(cluster: &JoinedServiceCluster, ledger: &mut Ledger) -> Result<()> {
    let [primary, _] = servers(cluster)?;
    cluster.signal(&primary, Signal::SIGSTOP)?;
    wait_for_successor(cluster, &primary)?;
    ledger.progress(cluster)?;

    cluster.signal(&primary, Signal::SIGCONT)?;
    wait_until_replica(cluster, &primary)
}

/// Without Patroni, nothing tells PostgreSQL that it is deposed. It gets no commit confirmed.
fn pause_patroni(cluster: &JoinedServiceCluster, ledger: &mut Ledger) -> Result<()> {
    let [primary, _] = servers(cluster)?;
    let patroni = process_of(cluster, &primary, PATRONI)?;
    kill(patroni, Signal::SIGSTOP)?;
    wait_for_successor(cluster, &primary)?;

    let deposed = format!("hostaddr={}", text(&primary["address"]));
    let error = query_with(cluster, "db", &deposed, DOOMED).unwrap_err();
    assert_contains(&error.to_string(), UNCONFIRMED);
    ledger.progress(cluster)?;

    kill(patroni, Signal::SIGCONT)?;
    wait_until_replica(cluster, &primary)
}

/// An app on the primary's machine still reaches that server. It must get no commit confirmed, and
/// no outdated answer once the successor has committed.
fn cut_primary_off(cluster: &mut JoinedServiceCluster, ledger: &mut Ledger) -> Result<()> {
    let [primary, _] = servers(cluster)?;
    let endpoints = cluster.endpoints("db")?;
    let options = format!("hostaddr={}", text(&primary["address"]));
    let query_locally = |cluster: &mut JoinedServiceCluster, sql| {
        query_from(cluster.agent_of(&primary)?, &endpoints, &options, sql)
    };
    query_locally(cluster, "SELECT 1")?;

    cluster.isolate(&primary, true)?;
    ensure!(query_locally(cluster, DOOMED).is_err(), "the primary has confirmed a commit alone");
    ledger.progress(cluster)?;
    let is_serving = query_locally(cluster, "SELECT 1").is_ok();
    ensure!(!is_serving, "the old primary serves beside its successor\n{}", cluster.logs());

    cluster.isolate(&primary, false)?;
    wait_until_replica(cluster, &primary)
}

/// A synchronous replica lacks only WAL that no client has seen confirmed, so it may take over
/// however far it lags.
fn lose_primary_while_replica_lags(
    cluster: &mut JoinedServiceCluster,
    ledger: &mut Ledger,
) -> Result<()> {
    let [primary, replica] = servers(cluster)?;
    let superuser = as_superuser(cluster)?;
    let run = |sql| query_with(cluster, "db", &superuser, sql);

    // The replica must stay synchronous, also if this test is slow.
    run("ALTER SYSTEM SET wal_sender_timeout = 0")?;
    run("SELECT pg_reload_conf()")?;
    let receiver = process_of(cluster, &replica, "walreceiver")?;
    kill(receiver, Signal::SIGSTOP)?;

    run(FIVE_SEGMENTS)?;
    retry("the primary's position in etcd", || {
        let member = patroni_member(cluster, &replica)?;
        let is_lagging = member["lag"].as_u64().is_some_and(|bytes| bytes > LAG_BYTES);
        ensure!(is_lagging && member["role"] == "sync_standby", "the replica is {member}");
        Ok(())
    })?;

    cluster.agent_of(&primary)?.power_off()?;
    kill(receiver, Signal::SIGCONT)?;
    ledger.progress(cluster).map(drop)
}

/// Returns the state of `server` in etcd, which Patroni's API reveals only to the nodes.
fn patroni_member(cluster: &JoinedServiceCluster, server: &Value) -> Result<Value> {
    let tls = format!("/proc/{}/root/dev/shm/peer-tls", process_of(cluster, server, PATRONI)?);
    let answer = cluster.laptop.script(&format!(
        "curl --silent --show-error --noproxy '*' --max-time 10 --cacert {tls}/authority.pem \
         --cert {tls}/node.pem --key {tls}/node.key https://{}:{}/cluster",
        text(&server["address"]),
        server["ports"]["api"]
    ))?;

    let state: Value = serde_json::from_str(&answer)?;
    let mut members = state["members"].as_array().into_iter().flatten();
    members.find(|member| member["name"] == server["name"]).cloned().context(answer)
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
