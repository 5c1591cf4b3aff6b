//! The package `postgres` on a joined cluster, with psycopg as the client.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, anyhow, ensure};
use mezzo_tests_harness::{JoinedServiceCluster, Machine, PostgresTools, ServiceTestbed, output};
use nix::unistd::Pid;
use serde_json::Value;

use super::ledger::Ledger;
use super::nodes;

const CLIENT: &str = "postgres_client.py";
/// The error of the client if a server has accepted a statement, but does not confirm its commit.
const UNCONFIRMED: &str = "did not confirm";

fn start(agents: usize) -> Result<JoinedServiceCluster> {
    PostgresTools::install()?.start_cluster(agents)
}

/// Returns the flags of `mezzo service create` for small nodes that need no internet.
fn software_and_sizes(cluster: &JoinedServiceCluster) -> String {
    PostgresTools::software_flags(cluster) + " --set memory=384 --set disk=1024"
}

/// Deploys the built-in package, and returns the status.
fn create(cluster: &JoinedServiceCluster, name: &str, flags: &str) -> Result<Value> {
    let common = software_and_sizes(cluster);
    cluster.mezzo(&format!("service create postgres --name {name} {common} {flags}"))?;
    cluster.wait_until_ready(name)
}

/// Creates the service `db`, and starts a client that fills the table `records`.
fn create_and_write(cluster: &JoinedServiceCluster, flags: &str) -> Result<Ledger> {
    create(cluster, "db", flags)?;
    Ledger::start(cluster, "db", &PostgresTools::install()?.python(), CLIENT)
}

/// Returns the servers of the service `db`, beginning with the primary.
fn servers<const COUNT: usize>(cluster: &JoinedServiceCluster) -> Result<[Value; COUNT]> {
    let mut servers = nodes(&cluster.wait_until_ready("db")?, "server");
    servers.sort_by_key(|server| server["leader"] != true);
    servers.try_into().map_err(|found| anyhow!("expected {COUNT} servers, found {found:?}"))
}

/// Returns the options with which a query of the service `db` runs as the superuser.
fn as_superuser(cluster: &JoinedServiceCluster) -> Result<String> {
    Ok(format!("user=postgres password={}", cluster.endpoint("db", "admin_password")?))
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
    query_from(&cluster.laptop, &cluster.endpoints(service)?, options, sql)
}

/// Like [`query_with`], for a client on `machine` that has the service's `endpoints`.
fn query_from(machine: &Machine, endpoints: &Value, options: &str, sql: &str) -> Result<String> {
    let mut command = Command::new(PostgresTools::install()?.python());
    command.arg("-B").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("services").join(CLIENT));
    command.args([&endpoints.to_string(), options, sql]);

    let result = machine.host().run(|| output(&mut command))?;
    ensure!(result.status.success(), "{sql}: {}", String::from_utf8_lossy(&result.stderr));
    Ok(String::from_utf8(result.stdout)?)
}

/// Returns a process of `node` whose command line contains `words`.
fn process_of(cluster: &JoinedServiceCluster, node: &Value, words: &str) -> Result<Pid> {
    let has_words = |pid: &Pid| {
        let command = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        command.replace('\0', " ").contains(words)
    };
    let process = cluster.processes(node)?.into_iter().find(has_words);
    process.with_context(|| format!("{} does not run `{words}`", node["name"]))
}

mod suite {
    mod backups;
    mod failovers;
    mod first_steps;
    mod operations;
    mod security;
}
