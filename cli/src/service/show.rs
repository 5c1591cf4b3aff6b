//! Prints services, their plans and their endpoints.

use mezzo_health::{now_seconds, service_backups};
use mezzo_services_core::api::{Endpoints, NodeState, NodeStatus, ServiceState, ServiceStatus};
use serde::Serialize;
use serde_json::Value;

use super::last_error;
use crate::client::scheduler::{Client, RequestError};
use crate::output::failure::{Failure, note, warn};
use crate::output::{self, Format, Row, json, print_text, table};

#[derive(Serialize)]
struct ServiceRow {
    name: String,
    package: String,
    version: String,
    state: ServiceState,
    ready_nodes: usize,
    nodes: usize,
}

impl Row for ServiceRow {
    const HEADINGS: &'static [&'static str] = &["NAME", "PACKAGE", "VERSION", "STATE", "READY"];

    fn cells(&self) -> Vec<String> {
        let ready = format!("{}/{}", self.ready_nodes, self.nodes);
        vec![
            self.name.clone(),
            self.package.clone(),
            self.version.clone(),
            self.state.to_string(),
            ready,
        ]
    }
}

impl Row for NodeStatus {
    const HEADINGS: &'static [&'static str] = &["NODE", "STATE", "AGENT", "PORTS", "TASK"];

    fn cells(&self) -> Vec<String> {
        let state = format!("{}{}", self.state, if self.leader { ", leader" } else { "" });
        let ports = Vec::from_iter(self.ports.iter().map(|(name, port)| format!("{name}={port}")))
            .join(" ");
        vec![
            self.name.clone(),
            state,
            self.agent.clone().unwrap_or_default(),
            ports,
            self.task.clone().unwrap_or_default(),
        ]
    }
}

#[derive(Serialize)]
struct StepRow([String; 4]);

impl Row for StepRow {
    const HEADINGS: &'static [&'static str] = &["PLAN", "PHASE", "NODE", "STEP"];

    fn cells(&self) -> Vec<String> {
        self.0.to_vec()
    }
}

pub(super) async fn fetch(client: &Client, name: &str) -> Result<ServiceStatus, RequestError> {
    client.get(&format!("/v1/services/{name}")).await
}

/// Prints a status as JSON. The API's times are seconds since 1970.
pub(super) fn print_json(status: &ServiceStatus) -> Result<(), Failure> {
    let time = |seconds: i64| json::time(seconds as f64).to_string();
    let mut object = json::to_value(status)?;

    let successes = status.last_success.iter().map(|(plan, seconds)| (plan, time(*seconds)));
    replace_field(&mut object, "last_success", "last_success_at", successes.collect());
    for (index, node) in status.nodes.iter().enumerate() {
        let answer = node.silent_since.map(time).into();
        replace_field(&mut object["nodes"][index], "silent_since", "last_answer_at", answer);
    }
    if let Some(backups) = &status.backups {
        let success = backups.last_success.map(time).into();
        replace_field(&mut object["backups"], "last_success", "last_success_at", success);
    }

    json::print(&object)
}

fn replace_field(object: &mut Value, old: &str, new: &str, value: Value) {
    if let Value::Object(fields) = object {
        fields.shift_remove(old);
        fields.insert(new.to_owned(), value);
    }
}

pub(super) async fn list(client: &Client) -> Result<(), Failure> {
    let statuses: Vec<ServiceStatus> = client.get("/v1/services").await?;
    let rows = statuses.into_iter().map(
        |ServiceStatus { name, package, version, state, nodes, .. }| {
            let ready_nodes = nodes.iter().filter(|node| node.state == NodeState::Ready).count();
            ServiceRow { name, package, version, state, ready_nodes, nodes: nodes.len() }
        },
    );
    output::print(client.global.output, &Vec::from_iter(rows))
}

pub(super) async fn status(client: &Client, name: &str) -> Result<(), Failure> {
    let mut status = fetch(client, name).await?;
    if client.global.output == Format::Json {
        return print_json(&status);
    }
    let errors = last_error::of_nodes(client, &status).await;
    status.reasons.extend(errors);
    for host in status.nodes.iter_mut().filter_map(|node| node.agent.as_mut()) {
        client.machines().await.rename(host);
    }

    let backups = status
        .backups
        .iter()
        .map(|backups| format!("backups: {}\n", service_backups::describe(backups, now_seconds())));
    let heading = explanation(&status) + &String::from_iter(backups);
    let sections = [heading, table(&status.nodes), steps(&status)];
    print_text(&format!("{}\n", sections.join("\n").trim_end()))
}

pub(super) async fn explain(client: &Client, name: &str) -> Result<(), Failure> {
    let mut status: ServiceStatus = client.get(&format!("/v1/services/{name}/explain")).await?;
    let errors = last_error::of_nodes(client, &status).await;
    status.reasons.extend(errors);
    match client.global.output {
        Format::Json => json::print(&status.reasons),
        Format::Table => print_text(&explanation(&status)),
    }
}

fn explanation(
    ServiceStatus { name, package, version, state, reasons, .. }: &ServiceStatus,
) -> String {
    let reasons = String::from_iter(reasons.iter().map(|reason| format!("  {reason}\n")));
    format!("{name} ({package} {version}): {state}\n{reasons}")
}

/// Returns a table of the steps of all unfinished plans, or nothing.
pub(super) fn steps(status: &ServiceStatus) -> String {
    let phases =
        status.plans.iter().flat_map(|plan| plan.phases.iter().map(move |phase| (plan, phase)));
    let rows = Vec::from_iter(phases.flat_map(|(plan, phase)| {
        let plan = format!("{} ({})", plan.name, plan.id);
        phase.steps.iter().map(move |step| {
            StepRow([plan.clone(), phase.name.clone(), step.node.clone(), step.state.to_string()])
        })
    }));
    if rows.is_empty() { String::new() } else { table(&rows) }
}

/// Returns the endpoints. Prints their warnings, unless the output is JSON.
pub(super) async fn fetch_endpoints(
    client: &Client,
    name: &str,
    secrets: bool,
) -> Result<Endpoints, RequestError> {
    let all: Endpoints =
        client.get(&format!("/v1/services/{name}/endpoints?secrets={secrets}")).await?;
    if client.global.output == Format::Table {
        for warning in &all.warnings {
            warn(warning);
        }
    }
    Ok(all)
}

pub(super) async fn endpoints(
    client: &Client,
    name: &str,
    item: Option<String>,
    secrets: bool,
) -> Result<(), Failure> {
    let all = fetch_endpoints(client, name, secrets).await?;
    if let Some(item) = item {
        client.global.output.check_allows("a single endpoint or file", "leave out its name")?;
        let missing = || {
            Failure::new(format!("{name} has no endpoint or file '{item}'"))
                .hint("leave the name out to list them")
        };
        let text = all.endpoints.get(&item).or(all.files.get(&item)).ok_or_else(missing)?;
        return print_text(&format!("{}\n", text.trim_end()));
    }
    if client.global.output == Format::Json {
        return json::print(&all);
    }

    for (key, value) in &all.endpoints {
        print_text(&format!("{key}: {value}\n"))?;
    }
    for file in all.files.keys() {
        note(&format!("`mezzo service endpoints {name} {file}` prints a file for clients"));
    }
    Ok(())
}
