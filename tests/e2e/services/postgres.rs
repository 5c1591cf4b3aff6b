//! The package `postgres` on a joined cluster, with psycopg as the client.
//!
//! The suite runs the package's own software from a local mirror, in a stand-in for
//! `debian:trixie-slim`. The official image and the downloads from `snapshot.debian.org` are
//! untested.
//!
//! # Behaviour of the package
//! - A working server stops only if another server has a copy, all other servers are the primary or
//!   follow it, and etcd has a majority. A member of etcd stops only if both other members are part
//!   of a majority. Scaling from or to one server restarts the primary once.
//! - Replicas refuse the user `app`, so that a pool never keeps a connection that cannot write.
//! - Servers and hooks do not verify each other's certificates, but log in with channel binding, so
//!   an impostor learns no password. A user's certificate therefore needs a signature with RSA or
//!   ECDSA.
//! - etcd and Patroni's API require client certificates, because a writer to either can run
//!   commands on the servers. All nodes derive the authority's key from `peer_password`.
//! - `memory` decides `shared_buffers` and `effective_cache_size`, and `disk` the limits of the
//!   WAL. A value in `settings` cannot contain a semicolon. The compiler for queries is not
//!   included.
//! - With several servers, Patroni controls `listen_addresses`, `port`, `hot_standby`,
//!   `wal_log_hints` and `synchronous_standby_names`. Its timeout of one second for DNS also
//!   applies to subscriptions and foreign servers, which can use `hostaddr` instead.
//! - A replica must not have lower limits than its primary. So the plan `lower-limits` restarts
//!   each server once more, the primary first.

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
