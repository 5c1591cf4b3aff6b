//! Stateful services. The tests in a module `suite` belong to the named suite of their system.

mod access;
mod cassandra;
mod certificates;
mod credentials;
mod defaults;
mod elasticsearch;
mod encryption;
mod faults;
mod hdfs;
mod kafka;
mod ledger;
mod mysql;
mod packages;
mod ports;
mod postgres;
mod references;
mod reused_names;
mod software;
mod updates;
mod yarn;
mod zookeeper;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{ServiceCluster, ServiceTestbed};
use serde_json::Value;

pub const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../frameworks/services/example");
const GROWING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/services/growing");
const PROBE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/services/probe");

/// Returns the nodes of a type from the status of a service.
fn nodes(status: &Value, kind: &str) -> Vec<Value> {
    all_nodes(status).iter().filter(|node| node["type"] == kind).cloned().collect()
}

fn all_nodes(status: &Value) -> &[Value] {
    status["nodes"].as_array().expect("a status should have nodes")
}

/// Returns the leader of a type, or else its first node.
fn leader(status: &Value, kind: &str) -> Value {
    let leader = nodes(status, kind).into_iter().min_by_key(|node| node["leader"] != true);
    leader.expect("the type should have nodes")
}

/// Returns a field of a node that is a string.
fn text(field: &Value) -> &str {
    field.as_str().expect("the field should be a string")
}

/// Sets the parameter `PLAN_schedule` until the plan has succeeded.
fn run_on_schedule(cluster: &ServiceCluster, service: &str, plan: &str) -> Result<()> {
    let setting = format!("--set={plan}_schedule=*/20 * * * * *");
    let result =
        cluster.as_client(|| cluster.master.mezzo(&["service", "update", service, &setting]))?;
    ensure!(result.status.success(), "{result:?}");
    cluster.wait_for(service, |status| status["last_success_at"][plan].is_string())?;
    cluster.mezzo(&format!("service update {service} --set {plan}_schedule="))?;
    cluster.wait_until_ready(service).map(drop)
}

/// Returns whether one of the reasons why a service waits contains `text`.
fn waits_because(status: &Value, text: &str) -> bool {
    status["reasons"].to_string().contains(text)
}
