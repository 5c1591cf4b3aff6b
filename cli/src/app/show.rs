//! `mezzo app show` and `mezzo app explain`.

use std::net::IpAddr;

use mezzo_apps_model::api::{
    AgentReason, AppStatus, AutoscaleStatus, Explanation, InstanceStatus, NameStatus,
    NetworkStatus, PREFIX, Rebalance, ScalingDecision,
};
use mezzo_apps_model::backup::SetBackups;
use mezzo_apps_model::{App, Gang, PathId};
use serde::Serialize;
use serde_json::Value;

use super::client::Client;
use super::list::{self, JobRow, or_dash, readiness, relative, word};
use super::{backup_facts, holds, network, project};
use crate::output::failure::Failure;
use crate::output::task_names::short_task_id;
use crate::output::{self, Format, Row, api_json, json, terminal};

/// The JSON of `mezzo app show`.
#[derive(Serialize)]
struct StatusWithNames<'a> {
    #[serde(flatten)]
    status: &'a AppStatus,
    names: &'a [NameStatus],
    /// Already converted, because its fields need no old keys.
    backups: Value,
}

/// Prints `text`, or with `--output json` a `document` of the scheduler's API.
pub(super) fn print(client: &Client, document: &impl Serialize, text: &str) -> Result<(), Failure> {
    match client.global.output {
        Format::Table => output::print_text(text),
        Format::Json => json::print(&api_json::convert(document)?),
    }
}

pub(super) async fn definition(client: &Client, id: &PathId) -> Result<(), Failure> {
    let document = if let Some(found) = client.as_project(id).await? {
        let apps = client.members(&found).await?.into_iter().map(|status| status.app);
        apps.filter(|app| app.one_off().is_none()).map(|app| own_fields(&app)).collect()
    } else {
        own_fields(&client.status(id).await?.app)
    };

    if client.global.output == Format::Json {
        return json::print(&document);
    }
    output::print_text(&serde_norway::to_string(&document).map_err(|error| Failure::of(&error))?)
}

/// Returns a definition without the fields that the scheduler sets.
pub(super) fn own_fields(app: &App) -> Value {
    let mut fields = app.to_json(true);
    fields.retain(|key, _| {
        !matches!(
            &**key,
            "version" | "versionInfo" | "secretVersions" | "imageDigests" | "defaulted"
        )
    });
    fields.into()
}

pub(super) async fn status(client: &Client, id: &PathId) -> Result<(), Failure> {
    if let Some(found) = client.as_project(id).await? {
        return project::show(client, &found).await;
    }

    let mut status = client.status(id).await?;
    status.instances.sort_by_key(|instance| (instance.index, instance.spare));
    for instance in &mut status.instances {
        client.machines().await.rename(&mut instance.host);
    }
    let network = client.network(id).await?;
    let has_sets = status.app.has_mounts() || status.app.is_resident();
    let backups = if has_sets { backup_facts::fetch(client, id).await? } else { Vec::new() };

    let lines = facts(&status, &network, &backups).into_iter().filter_map(|(label, value)| {
        let value = value.filter(|value| !value.is_empty())?;
        Some(format!("{label:<14}{}\n", terminal::escape_name(&value)))
    });

    let backups = api_json::convert(&backups)?;
    let value = StatusWithNames { status: &status, names: &network.names, backups };
    print(client, &value, &with_table(lines.collect(), &status.instances))
}

pub(super) async fn explain(client: &Client, id: &PathId) -> Result<(), Failure> {
    let mut explanation: Explanation = match client.get(&format!("{PREFIX}/explain{id}")).await {
        Ok(explanation) => explanation,
        Err(error) => {
            let summary = holds::undefined(client, id, error).await?.reason;
            Explanation { summary, agents: Vec::new(), autoscale: None }
        }
    };

    for agent in &mut explanation.agents {
        client.machines().await.rename(&mut agent.host);
    }

    let mut text = format!("{}\n", explanation.summary);
    if let Some(autoscale) = &explanation.autoscale {
        text += &format!("autoscaling: {}\n", autoscale.summary);
        text.extend(last_decision(autoscale).map(|decision| format!("scaled {decision}\n")));
    }

    print(client, &explanation, &with_table(text, &explanation.agents))
}

fn last_decision(autoscale: &AutoscaleStatus) -> Option<String> {
    let ScalingDecision { time, from, to, reason } = autoscale.decisions.last()?;
    Some(format!("{} from {from} to {to}: {reason}", relative(*time)))
}

fn autoscaling(status: &AppStatus) -> Option<String> {
    let settings = status.app.mezzo.autoscale?;
    let summary = &status.autoscale.as_ref()?.summary;
    Some(format!("{}-{} instances; {summary}", settings.min, settings.max))
}

fn rebalancing(rebalance: &Rebalance) -> String {
    match &rebalance.problem {
        Some(problem) => format!("{}; {problem}", rebalance.summary),
        None => rebalance.summary.clone(),
    }
}

fn gang(Gang { size, until_first }: Gang) -> String {
    let end = if until_first { ", until rank 0 succeeds" } else { "" };
    let noun = if size == 1 { "rank" } else { "ranks" };
    format!("{size} {noun}{end}")
}

fn facts(
    status: &AppStatus,
    network: &NetworkStatus,
    backups: &[SetBackups],
) -> Vec<(&'static str, Option<String>)> {
    let AppStatus { app, deployment, last_run, last_failure, .. } = status;
    let job = JobRow::new(status);
    let state = match readiness(status) {
        counts if counts.is_empty() => list::state(status),
        counts => format!("{}, {counts}", list::state(status)),
    };

    let secrets = app.secret_sources().into_iter().map(|source| app.secret_reference(source));
    let files = Vec::from_iter(app.mezzo.files.iter().map(|file| file.path.as_str()));
    let constraints = Vec::from_iter(app.constraints.iter().map(|words| words.join(":")));
    let last_run = last_run.as_ref().map(|run| match &run.waiting {
        Some(wait) => list::queued_run(run, wait),
        None if run.attempt > 0 => {
            let state = word(run.state);
            format!("{state}, attempt {}, started {}", run.attempt, relative(run.started_at))
        }
        None => format!("{}, started {}", word(run.state), relative(run.started_at)),
    });
    let last_failure = last_failure.as_ref().map(|failure| {
        format!("{} on {}: {}", relative(failure.time), failure.host, failure.message)
    });
    let total = app.instance_resources();
    let retries = app.mezzo.job.as_ref().map(|job| job.retries);

    let mut facts = vec![
        ("Name:", Some(app.id.to_string())),
        ("State:", Some(state)),
        ("Waiting:", status.waiting.clone()),
        ("Paused:", deployment.as_ref().and_then(|deployment| deployment.reason.clone())),
        ("Stayed:", status.stayed.as_ref().map(|stay| stay.summary.clone())),
        ("Autoscaling:", autoscaling(status)),
        ("Scaled:", status.autoscale.as_ref().and_then(last_decision)),
        ("Rebalancing:", status.rebalance.as_ref().map(rebalancing)),
        ("Containers:", Some(list::containers(app))),
        ("Image:", Some(app.pinned_images().join(" "))),
        ("Command:", Some(list::command(app))),
        (
            "Resources:",
            Some(format!(
                "{} CPUs, {} of memory, role {}",
                total.cpus,
                mezzo_text::megabytes(total.mem),
                app.role
            )),
        ),
        ("GPUs:", (total.gpus > 0).then(|| total.gpus.to_string())),
        ("Gang:", app.gang().map(gang)),
        ("Retries:", retries.filter(|count| *count > 0).map(|count| count.to_string())),
        ("Secrets:", Some(Vec::from_iter(secrets).join(" "))),
        ("Files:", Some(files.join(" "))),
        ("Constraints:", Some(constraints.join(" "))),
    ];

    facts.extend(network::facts(app, network));
    facts.extend([
        ("Published:", Some(published_ports(app).join(" "))),
        ("Routes:", Some(list::urls(status).join(" "))),
    ]);
    for route in &status.routes {
        let problem = route.problem.as_ref().map(|problem| format!("{}: {problem}", route.url));
        facts.push(("Problem:", problem));
    }

    facts.push(("Backups:", app.mezzo.backup.as_ref().map(ToString::to_string)));
    facts.extend(backup_facts::facts(backups).into_iter().map(|(label, text)| (label, Some(text))));

    facts.extend([
        ("Schedule:", job.as_ref().and_then(|job| job.schedule.clone())),
        ("Next run:", job.and_then(|job| job.next_run_at).map(relative)),
        ("Last run:", last_run),
        ("Queue:", list::queue(status)),
        ("Version:", Some(format!("{} ({})", app.version, relative(app.version)))),
        ("Last failure:", last_failure),
    ]);
    facts
}

/// Returns the port mappings in the notation of `--publish`.
fn published_ports(app: &App) -> Vec<String> {
    if app.uses_host_network() {
        return Vec::new();
    }

    let mut published = Vec::new();
    for port in app.ports() {
        let Some(host_port) = port.host_port else { continue };
        let number = if host_port == 0 { String::new() } else { host_port.to_string() };
        let host = match port.host_ip {
            Some(IpAddr::V4(address)) => format!("{address}:{number}:"),
            Some(IpAddr::V6(address)) => format!("[{address}]:{number}:"),
            None if host_port == 0 => String::new(),
            None => format!("{number}:"),
        };

        for protocol in port.protocol.names() {
            published.push(format!("{host}{}/{protocol}", port.container_port));
        }
    }
    published
}

pub(super) fn with_table(text: String, rows: &[impl Row]) -> String {
    if rows.is_empty() { text } else { format!("{text}\n{}", output::table(rows)) }
}

impl Row for InstanceStatus {
    const HEADINGS: &'static [&'static str] =
        &["INDEX", "STATE", "AGENT", "PORTS", "STARTED", "TASK", "LAST ANSWER"];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["LAST ANSWER"];

    fn cells(&self) -> Vec<String> {
        let marks = match (self.spare, self.outdated) {
            (true, true) => " (spare, old)",
            (true, false) => " (spare)",
            (false, true) => " (old)",
            (false, false) => "",
        };
        vec![
            self.index.to_string(),
            word(self.state) + marks,
            self.host.clone(),
            or_dash(Some(Vec::from_iter(self.ports.iter().map(u16::to_string)).join(","))),
            or_dash(self.started_at.map(relative)),
            short_task_id(&self.task_id),
            self.silent_since.map(relative).unwrap_or_default(),
        ]
    }
}

impl Row for AgentReason {
    const HEADINGS: &'static [&'static str] = &["AGENT", "REASON"];

    fn cells(&self) -> Vec<String> {
        vec![self.host.clone(), self.reason.clone()]
    }
}
