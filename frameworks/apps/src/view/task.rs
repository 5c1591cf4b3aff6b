//! The task of an instance.

use std::fmt::Write;

use mezzo_apps_core::{Instance, Scheduler};
use mezzo_apps_model::App;
use mezzo_sdk::is_terminal;
use mezzo_sdk::v1::{CheckStatusInfo, TaskState};
use serde_json::{Value, json};

use super::without_nulls;
use crate::endpoints;

pub(crate) fn task(instance: &Instance) -> Value {
    let Instance { app, agent, task, .. } = instance;
    // A resident instance outlives its task.
    let live = Some(task).filter(|task| !is_terminal(task.state));
    without_nulls(json!({
        "appId": app.id,
        "healthCheckResults": health(instance),
        "checkResult": task.check.as_ref().and_then(check_result),
        "host": agent.hostname,
        "id": instance.task_id().to_string(),
        "ipAddresses": ip_addresses(instance),
        "ports": live.map_or(&[][..], |task| &task.ports),
        "servicePorts": Value::from_iter(app.ports().map(|port| port.service_port)),
        "slaveId": agent.id.to_string(),
        "state": task.state.as_str_name(),
        "stagedAt": live.map(|task| task.staged_at),
        "startedAt": live.and_then(|task| task.started_at),
        "version": live.is_some().then_some(app.version),
        "localVolumes": volumes(instance),
        "region": agent.region,
        "zone": agent.zone,
        "role": app.role,
    }))
}

pub(super) fn ip_addresses(instance: &Instance) -> Value {
    let addresses = instance.task.addresses.iter();
    addresses
        .map(
            |ip| json!({ "ipAddress": ip, "protocol": if ip.is_ipv4() { "IPv4" } else { "IPv6" } }),
        )
        .collect()
}

/// The agent reports one result for all checks. Clients expect a result for each check, so it is
/// repeated.
fn health(instance: &Instance) -> Vec<Value> {
    let health = &instance.task.health;
    let Some(alive) = health.healthy else { return Vec::new() };
    let result = without_nulls(json!({
        "alive": alive,
        "consecutiveFailures": health.consecutive_failures,
        "firstSuccess": health.first_success,
        "instanceId": instance.id.to_string(),
        "lastSuccess": health.last_success,
        "lastFailure": health.last_failure,
        "lastFailureCause": health.last_failure_cause,
    }));
    vec![result; instance.app.health_checks.len()]
}

fn check_result(check: &CheckStatusInfo) -> Option<Value> {
    Some(match (&check.http, &check.tcp, &check.command) {
        (Some(http), ..) => json!({ "http": { "statusCode": http.status_code? } }),
        (_, Some(tcp), _) => json!({ "tcp": { "succeeded": tcp.succeeded? } }),
        (.., command) => json!({ "command": { "exitCode": command.as_ref()?.exit_code? } }),
    })
}

pub(super) fn volumes(instance: &Instance) -> Value {
    let volumes =
        instance.app.persistent_volumes().zip(&instance.volumes).map(|((name, _), id)| {
            json!({
                "runSpecId": instance.app.id,
                "containerPath": name,
                "uuid": instance.id.uuid.to_string(),
                "persistenceId": id,
            })
        });
    volumes.collect()
}

/// Returns a line for each service port, with the app, the port and the running tasks' addresses,
/// separated by tabs.
pub(crate) fn tasks_as_text(core: &Scheduler, app: &App) -> String {
    let running =
        || core.instances(&app.id).filter(|instance| instance.task.state == TaskState::TaskRunning);
    let mut text = String::new();
    let mut add_line = |port: &str, addresses: Vec<String>| {
        let addresses = String::from_iter(addresses.into_iter().map(|address| address + "\t"));
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{}\t{port}\t{addresses}", app.id.safe_name());
    };
    let by_task = Vec::from_iter(running().map(endpoints::addresses));
    for (index, port) in app.ports().enumerate() {
        add_line(
            &port.service_port.to_string(),
            by_task.iter().filter_map(|addresses| addresses.get(index)?.clone()).collect(),
        );
    }
    if app.ports().next().is_none() {
        add_line(" ", running().map(|instance| instance.agent.hostname.clone()).collect());
    }
    text
}
