//! `mezzo app ls`, `mezzo job ls` and `mezzo job runs`.

use std::time::UNIX_EPOCH;

use mezzo_marathon_model::api::{AppStatus, DeploymentState, InstanceState, PREFIX, Run, RunState};
use mezzo_marathon_model::{App, PathId, Timestamp};
use serde::Serialize;

use super::client::Client;
use crate::failure::Failure;
use crate::output::{self, Row};
use crate::quantity::age;

/// Width of the column with the image or command.
const PROGRAM_CHARS_MAX: usize = 40;

#[derive(Serialize)]
pub(crate) struct AppRow {
    id: PathId,
    pub(super) ready: usize,
    instances: u32,
    pub(crate) state: &'static str,
    /// The image, or else the command.
    program: String,
    version: Timestamp,
    /// URLs, separated by spaces.
    routes: Option<String>,
}

impl AppRow {
    pub(crate) fn new(status: &AppStatus) -> AppRow {
        let ready = status
            .instances
            .iter()
            .filter(|instance| instance.state == InstanceState::Ready)
            .count();
        let state = match status.deployment.as_ref().map(|deployment| deployment.state) {
            _ if status.held => "held",
            Some(DeploymentState::AwaitingPromotion) => "canary",
            Some(DeploymentState::Paused) => "paused",
            _ if status.gave_up => "failed",
            _ if status.waiting.is_some() => "waiting",
            Some(_) => "deploying",
            None if status.target == 0 => "stopped",
            None if ready < status.target as usize => "degraded",
            None => "running",
        };
        let AppStatus { app, target, .. } = status;
        let routes = Some(urls(status).join(" ")).filter(|urls| !urls.is_empty());
        AppRow {
            id: app.id.clone(),
            ready,
            instances: *target,
            state,
            program: program(app),
            version: app.version,
            routes,
        }
    }
}

impl Row for AppRow {
    const HEADINGS: &'static [&'static str] =
        &["APP", "READY", "STATE", "PROGRAM", "CHANGED", "ROUTES"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.id.to_string(),
            format!("{}/{}", self.ready, self.instances),
            self.state.to_owned(),
            output::truncated(&self.program, PROGRAM_CHARS_MAX),
            relative(self.version),
            or_dash(self.routes.clone()),
        ]
    }
}

#[derive(Serialize)]
pub(super) struct JobRow {
    id: PathId,
    pub(super) schedule: Option<String>,
    pub(super) next_run_at: Option<Timestamp>,
    last_run_at: Option<Timestamp>,
    last_run_state: Option<RunState>,
    held: bool,
    program: String,
}

impl JobRow {
    pub(super) fn new(
        AppStatus { app, last_run, next_run_at, held, .. }: &AppStatus,
    ) -> Option<JobRow> {
        let schedule = app.mezzo.job.as_ref()?.schedule.as_ref();
        Some(JobRow {
            id: app.id.clone(),
            schedule: schedule.map(|schedule| {
                let suspended = if schedule.suspended { ", suspended" } else { "" };
                format!("{} ({}{suspended})", schedule.cron, schedule.time_zone)
            }),
            next_run_at: *next_run_at,
            last_run_at: last_run.as_ref().map(|run| run.started_at),
            last_run_state: last_run.as_ref().map(|run| run.state),
            held: *held,
            program: program(app),
        })
    }
}

impl Row for JobRow {
    const HEADINGS: &'static [&'static str] =
        &["JOB", "SCHEDULE", "NEXT RUN", "LAST RUN", "STATE", "PROGRAM"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.id.to_string(),
            or_dash(self.schedule.clone()),
            or_dash(self.next_run_at.map(relative)),
            or_dash(self.last_run_at.map(relative)),
            if self.held { "held".to_owned() } else { or_dash(self.last_run_state.map(word)) },
            output::truncated(&self.program, PROGRAM_CHARS_MAX),
        ]
    }
}

impl Row for Run {
    const HEADINGS: &'static [&'static str] =
        &["RUN", "STATE", "STARTED", "DURATION", "SUCCEEDED", "FAILED"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.number.to_string(),
            word(self.state),
            relative(self.started_at),
            age(self.ended_at.unwrap_or_else(now).since(self.started_at).as_secs_f64()),
            self.succeeded.to_string(),
            self.failed.to_string(),
        ]
    }
}

pub(super) async fn apps(client: &Client, group: &PathId) -> Result<(), Failure> {
    let statuses = client.statuses(group).await?;
    let apps = statuses.iter().filter(|status| status.app.mezzo.job.is_none());
    output::print(client.global.output, &Vec::from_iter(apps.map(AppRow::new)))
}

pub(super) async fn jobs(client: &Client, group: &PathId) -> Result<(), Failure> {
    let statuses = client.statuses(group).await?;
    output::print(client.global.output, &Vec::from_iter(statuses.iter().filter_map(JobRow::new)))
}

pub(super) async fn runs(client: &Client, id: &PathId) -> Result<(), Failure> {
    let runs: Vec<Run> = client.get(&format!("{PREFIX}/runs{id}")).await?;
    output::print(client.global.output, &runs)
}

/// Returns the URLs of an app's routes.
pub(super) fn urls(status: &AppStatus) -> Vec<String> {
    let port = status
        .router_port
        .filter(|port| *port != 80)
        .map(|port| format!(":{port}"))
        .unwrap_or_default();
    status.app.mezzo.routes.iter().map(|route| format!("http://{}{port}", route.host)).collect()
}

fn program(app: &App) -> String {
    if app.is_pod() {
        return format!("pod: {}", containers(app));
    }
    app.image().map_or_else(|| command(app), str::to_owned)
}

pub(super) fn containers(app: &App) -> String {
    Vec::from_iter(app.containers.iter().map(|container| &*container.name)).join(", ")
}

pub(super) fn command(app: &App) -> String {
    app.cmd.clone().unwrap_or_else(|| app.args.join(" "))
}

/// Formats a time as `3m20s ago` or `in 5h00m`.
pub(super) fn relative(time: Timestamp) -> String {
    match now() {
        now if time > now => format!("in {}", age(time.since(now).as_secs_f64())),
        now => format!("{} ago", age(now.since(time).as_secs_f64())),
    }
}

fn now() -> Timestamp {
    Timestamp::default().plus(UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Returns the name that a state has in JSON.
pub(super) fn word(state: impl Serialize) -> String {
    serde_json::json!(state).as_str().unwrap_or_default().to_owned()
}

pub(super) fn or_dash(text: Option<String>) -> String {
    text.filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned())
}
