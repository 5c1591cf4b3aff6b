//! Nomad with three servers and three clients, each in its own network namespace. Its heartbeats
//! and its rescheduling have their default settings.
//!
//! Nomad runs without TLS and without isolation. It has no router, so the comparison ends when the
//! command starts. Shorter heartbeats would make Nomad faster, but by default it would then also
//! stop the tasks of a client that was only slow. Mezzo keeps such tasks.

use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Network, http_request};
use serde_json::{Value, json};

use super::series::Phase;
use super::{REPLICAS, instance_script};
use crate::rivals::daemon::Daemon;
use crate::rivals::nomad::start_agent;
use crate::rivals::probe::Probe;
use crate::rivals::system::SHELL;

/// The numbers of the hosts.
const SERVERS: Range<usize> = 0..REPLICAS;
const CLIENTS: Range<usize> = REPLICAS..2 * REPLICAS;
const LAPTOP: usize = 2 * REPLICAS;

/// The mean interval between two heartbeats. Nomad chooses each interval at random, from 10 to
/// 20 s.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// Returns the time from the power loss of a client until the command of a new instance runs. Nomad
/// is installed in `prefix`, and its job has `count` instances.
pub fn lose_client(prefix: &Path, count: usize, phase: Phase) -> Result<Duration> {
    let network = Network::new(LAPTOP + 1)?;
    network.host(LAPTOP).run(|| {
        let servers = start_servers(&network, prefix)?;
        let clients = start_clients(&network, prefix)?;
        let probe = Probe::bind(Network::address(LAPTOP))?;

        let job = job(count, &instance_script(&probe)?);
        request(SERVERS.start, "POST", "/v1/jobs", &job.to_string())?;
        probe.wait_for(count).with_context(|| clients[0].logs())?;
        servers[0].until_ready(|| {
            let deployment = get(SERVERS.start, "/v1/job/web/deployment")?;
            ensure!(deployment["Status"] == "successful", "unfinished: {deployment}");
            Ok(())
        })?;
        let lost = client_with_instance()?;
        phase.wait(HEARTBEAT_INTERVAL);

        let begin = Instant::now();
        network.disconnect(lost)?;
        probe.wait_for(1).with_context(|| servers[0].logs())?;
        Ok(begin.elapsed())
    })
}

fn client_with_instance() -> Result<usize> {
    let allocations = get(SERVERS.start, "/v1/job/web/allocations")?;
    let mut clients = CLIENTS;
    let client = clients.find(|number| allocations[0]["NodeName"] == format!("host{number}"));
    client.with_context(|| format!("no client has an instance: {allocations}"))
}

/// Returns when each server knows the leader.
fn start_servers(network: &Network, prefix: &Path) -> Result<Vec<Daemon>> {
    let first = Network::address(SERVERS.start);
    let flags =
        format!("-server -bootstrap-expect={REPLICAS} -retry-join={first} -retry-interval=1s");
    let servers = start_all(network, prefix, SERVERS, &flags)?;
    for (number, server) in SERVERS.zip(&servers) {
        server.until_ready(|| get(number, "/v1/nodes"))?;
    }
    Ok(servers)
}

/// Returns when all clients are ready.
fn start_clients(network: &Network, prefix: &Path) -> Result<Vec<Daemon>> {
    let servers = Vec::from_iter(SERVERS.map(|number| Network::address(number).to_string()));
    let flags = format!("-client -network-interface=wire -servers={}", servers.join(","));
    let clients = start_all(network, prefix, CLIENTS, &flags)?;
    clients[0].until_ready(|| {
        let nodes = get(SERVERS.start, "/v1/nodes")?;
        ensure!((0..REPLICAS).all(|index| nodes[index]["Status"] == "ready"), "{nodes}");
        Ok(())
    })?;
    Ok(clients)
}

fn start_all(
    network: &Network,
    prefix: &Path,
    hosts: Range<usize>,
    flags: &str,
) -> Result<Vec<Daemon>> {
    let start = |number| {
        let directory = Daemon::directory()?;
        let data_dir = format!("-data-dir={}", directory.path().join("data").display());
        let flags = format!("{flags} -node=host{number} -bind={}", Network::address(number));
        let flags = Vec::from_iter(flags.split(' ').chain([data_dir.as_str()]));
        network.host(number).run(|| start_agent(prefix, directory, &flags))
    };
    hosts.map(start).collect()
}

fn get(server: usize, path: &str) -> Result<Value> {
    request(server, "GET", path, "")
}

fn request(server: usize, method: &str, path: &str, body: &str) -> Result<Value> {
    let address = format!("{}:4646", Network::address(server));
    let reply = http_request(&address, &address, method, path, body)?;
    ensure!(reply.status == 200, "{method} {path} failed: {reply:?}");
    Ok(reply.json())
}

/// Returns a service job, whose instances Nomad spreads over the clients.
fn job(count: usize, script: &str) -> Value {
    json!({"Job": {
        "ID": "web",
        "Type": "service",
        "TaskGroups": [{
            "Name": "web",
            "Count": count,
            // As in Mezzo, this setting only shortens the first deployment.
            "Update": {"MinHealthyTime": 0},
            "Networks": [{"DynamicPorts": [{"Label": "http"}]}],
            "Tasks": [{
                "Name": "web",
                "Driver": "raw_exec",
                "Env": {"HOST": "${NOMAD_IP_http}", "PORT0": "${NOMAD_PORT_http}"},
                "Config": {"command": SHELL, "args": ["-c", script]},
            }],
        }],
    }})
}
