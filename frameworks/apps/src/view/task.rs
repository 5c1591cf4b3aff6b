//! The task of an instance.

use std::fmt::Write;
use std::net::IpAddr;

use mezzo_apps_core::{Instance, InstanceId, Scheduler};
use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_sdk::is_terminal;
use mezzo_sdk::v1::{CheckStatusInfo, TaskState};
use serde::Serialize;

use crate::endpoints;

/// An entry of `/v2/tasks`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TaskView<'a> {
    app_id: &'a PathId,
    health_check_results: Vec<HealthResult<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    check_result: Option<CheckResult>,
    host: &'a str,
    id: String,
    ip_addresses: Vec<IpAddress>,
    ports: &'a [u16],
    service_ports: Vec<u16>,
    slave_id: &'a str,
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    staged_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    started_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<Timestamp>,
    local_volumes: Vec<LocalVolume<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    region: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<&'a str>,
    role: &'a str,
}

impl<'a> TaskView<'a> {
    pub(crate) fn new(instance: &'a Instance) -> Self {
        let Instance { app, agent, task, .. } = instance;
        // A resident instance outlives its task.
        let is_live = !is_terminal(task.state);

        Self {
            app_id: &app.id,
            health_check_results: HealthResult::list(instance),
            check_result: task.check.as_ref().and_then(CheckResult::new),
            host: &agent.hostname,
            id: instance.task_id().to_string(),
            ip_addresses: task.addresses.iter().copied().map(IpAddress::new).collect(),
            ports: if is_live { &task.ports } else { &[] },
            service_ports: app.ports().map(|port| port.service_port).collect(),
            slave_id: agent.id.as_str(),
            state: task.state.as_str_name(),
            staged_at: is_live.then_some(task.staged_at),
            started_at: if is_live { task.started_at } else { None },
            version: is_live.then_some(app.version),
            local_volumes: LocalVolume::list(instance),
            region: agent.region.as_deref(),
            zone: agent.zone.as_deref(),
            role: &app.role,
        }
    }
}

/// An address of a task.
#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct IpAddress {
    ip_address: IpAddr,
    protocol: &'static str,
}

impl IpAddress {
    pub(super) fn new(ip_address: IpAddr) -> Self {
        Self { ip_address, protocol: if ip_address.is_ipv4() { "IPv4" } else { "IPv6" } }
    }
}

/// The result of a health check.
#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
struct HealthResult<'a> {
    alive: bool,
    consecutive_failures: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_success: Option<Timestamp>,
    instance_id: &'a InstanceId,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_success: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_failure: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_failure_cause: Option<&'a str>,
}

impl<'a> HealthResult<'a> {
    /// The agent reports one result for all checks. Clients expect a result for each check, so it
    /// is repeated.
    fn list(instance: &'a Instance) -> Vec<Self> {
        let health = &instance.task.health;
        let Some(alive) = health.healthy else { return Vec::new() };

        let result = Self {
            alive,
            consecutive_failures: health.consecutive_failures,
            first_success: health.first_success,
            instance_id: &instance.id,
            last_success: health.last_success,
            last_failure: health.last_failure,
            last_failure_cause: health.last_failure_cause.as_deref(),
        };
        vec![result; instance.app.health_checks.len()]
    }
}

/// The result of an app's `check`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
enum CheckResult {
    Http { status_code: u32 },
    Tcp { succeeded: bool },
    Command { exit_code: i32 },
}

impl CheckResult {
    /// Returns `None` while the check has no result.
    fn new(check: &CheckStatusInfo) -> Option<Self> {
        match (&check.http, &check.tcp, &check.command) {
            (Some(http), _, _) => Some(Self::Http { status_code: http.status_code? }),
            (_, Some(tcp), _) => Some(Self::Tcp { succeeded: tcp.succeeded? }),
            (_, _, Some(command)) => Some(Self::Command { exit_code: command.exit_code? }),
            (None, None, None) => None,
        }
    }
}

/// A persistent volume of an instance.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct LocalVolume<'a> {
    run_spec_id: &'a PathId,
    container_path: &'a str,
    uuid: String,
    persistence_id: &'a str,
}

impl<'a> LocalVolume<'a> {
    pub(super) fn list(instance: &'a Instance) -> Vec<Self> {
        let Instance { id, app, volumes, .. } = instance;
        app.persistent_volumes()
            .zip(volumes)
            .map(|((container_path, _), persistence_id)| Self {
                run_spec_id: &app.id,
                container_path,
                uuid: id.uuid.to_string(),
                persistence_id,
            })
            .collect()
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json;

    #[test]
    fn check_result_is_keyed_by_type_of_check() {
        for (result, expected) in [
            (CheckResult::Http { status_code: 503 }, r#"{"http":{"statusCode":503}}"#),
            (CheckResult::Tcp { succeeded: false }, r#"{"tcp":{"succeeded":false}}"#),
            (CheckResult::Command { exit_code: 1 }, r#"{"command":{"exitCode":1}}"#),
        ] {
            assert_eq!(json::to_string(&result), expected);
        }
    }
}
