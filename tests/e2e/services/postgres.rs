//! The package `postgres` on a joined cluster, with psycopg as the client.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{JoinedServiceCluster, PostgresTools, ServiceTestbed, output};
use serde_json::Value;

use super::ledger::Ledger;

const CLIENT: &str = "postgres_client.py";

fn start(agents: usize) -> Result<JoinedServiceCluster> {
    PostgresTools::install()?.start_cluster(agents)
}

/// Deploys the built-in package with small nodes, and returns the status.
fn create(cluster: &JoinedServiceCluster, name: &str, flags: &str) -> Result<Value> {
    let software = PostgresTools::software_flags(cluster);
    let sizes = "--set memory=384 --set disk=1024";
    cluster.mezzo(&format!("service create postgres --name {name} {software} {sizes} {flags}"))?;
    cluster.wait_until_ready(name)
}

/// Creates the service `db`, and starts a client that fills the table `records`.
fn create_and_write(cluster: &JoinedServiceCluster, flags: &str) -> Result<Ledger> {
    create(cluster, "db", flags)?;
    Ledger::start(cluster, "db", &PostgresTools::install()?.python(), CLIENT)
}

/// Runs `sql` as the user `app` on the primary, and returns one line for each row.
fn query(cluster: &JoinedServiceCluster, service: &str, sql: &str) -> Result<String> {
    query_with(cluster, service, "", sql)
}

/// Like [`query`], with further `options` of libpq, such as `user=postgres`.
fn query_with(
    cluster: &JoinedServiceCluster,
    service: &str,
    options: &str,
    sql: &str,
) -> Result<String> {
    let mut command = Command::new(PostgresTools::install()?.python());
    command.arg("-B").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("services").join(CLIENT));
    command.args([&cluster.endpoints(service)?.to_string(), options, sql]);

    let result = cluster.as_client(|| output(&mut command))?;
    ensure!(result.status.success(), "{sql}: {}", String::from_utf8_lossy(&result.stderr));
    Ok(String::from_utf8(result.stdout)?)
}

mod suite {
    mod failovers;
    mod operations;
    mod security;
}
