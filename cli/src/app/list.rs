//! `mezzo app ls`, `mezzo job ls` and `mezzo job runs`.

use std::time::UNIX_EPOCH;

use mezzo_apps_model::api::{
    AppStatus, InstanceState, InstanceStatus, PREFIX, Run, RunState, RunWait,
};
use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_health::Silence;
use serde::Serialize;

use super::builds::abbreviate_images;
use super::client::Client;
use super::show;
use crate::output::failure::Failure;
use crate::output::quantity::age;
use crate::output::{self, Format, Row};

/// Width of the column with the image or command.
const PROGRAM_CHARS_MAX: usize = 40;

#[derive(Serialize)]
struct AppRow {
    id: PathId,
    ready: usize,
    /// Number of instances on silent agents.
    unknown: usize,
    instances: u32,
    state: String,
    /// The image, or else the command.
    program: String,
    version: Timestamp,
    /// URLs, separated by spaces.
    routes: Option<String>,
    #[serde(skip)]
    details: Option<String>,
}

impl AppRow {
    fn new(status: &AppStatus) -> AppRow {
        let AppStatus { app, target, ready, unknown, .. } = status;
        let routes = Some(urls(status).join(" ")).filter(|urls| !urls.is_empty());
        AppRow {
            id: app.id.clone(),
            ready: *ready,
            unknown: *unknown,
            instances: *target,
            state: state(status),
            program: program(app),
            version: app.version,
            routes,
            details: details(status).or_else(|| status.hidden_state.map(word)),
        }
    }
}

pub(crate) fn state(status: &AppStatus) -> String {
    status.state.map_or_else(|| "unknown".to_owned(), word)
}

impl Row for AppRow {
    const HEADINGS: &'static [&'static str] =
        &["APP", "READY", "STATE", "PROGRAM", "CHANGED", "ROUTES", "DETAILS"];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["DETAILS"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.id.to_string(),
            format!("{}/{}", self.ready, self.instances),
            self.state.clone(),
            output::truncated(&self.program, PROGRAM_CHARS_MAX),
            relative(self.version),
            or_dash(self.routes.clone()),
            self.details.clone().unwrap_or_default(),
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
    last_run_waiting: Option<RunWait>,
    queued_runs: usize,
    held: bool,
    /// Number of tasks on suspect agents.
    unknown: usize,
    program: String,
    state: String,
    #[serde(skip)]
    details: Option<String>,
}

impl JobRow {
    pub(super) fn new(status: &AppStatus) -> Option<JobRow> {
        let AppStatus { app, last_run, next_run_at, held, unknown, .. } = status;
        let schedule = app.mezzo.job.as_ref()?.schedule.as_ref();
        let wait = last_run.as_ref().and_then(|run| Some(queued_run(run, run.waiting.as_ref()?)));
        let remarks = Vec::from_iter(details(status).or(wait).into_iter().chain(queue(status)));

        Some(JobRow {
            id: app.id.clone(),
            schedule: schedule.map(|schedule| {
                let suspended = if schedule.suspended { ", suspended" } else { "" };
                format!("{} ({}{suspended})", schedule.cron, schedule.time_zone)
            }),
            next_run_at: *next_run_at,
            last_run_at: last_run.as_ref().map(|run| run.started_at),
            last_run_state: last_run.as_ref().map(|run| run.state),
            last_run_waiting: last_run.as_ref().and_then(|run| run.waiting.clone()),
            queued_runs: status.queued_runs,
            held: *held,
            unknown: *unknown,
            program: program(app),
            state: state(status),
            details: (!remarks.is_empty()).then(|| remarks.join("; ")),
        })
    }
}

impl Row for JobRow {
    const HEADINGS: &'static [&'static str] =
        &["JOB", "SCHEDULE", "NEXT RUN", "LAST RUN", "STATE", "PROGRAM", "DETAILS"];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["DETAILS"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.id.to_string(),
            or_dash(self.schedule.clone()),
            or_dash(self.next_run_at.map(relative)),
            or_dash(self.last_run_at.map(relative)),
            self.state.clone(),
            output::truncated(&self.program, PROGRAM_CHARS_MAX),
            self.details.clone().unwrap_or_default(),
        ]
    }
}

impl Row for Run {
    const HEADINGS: &'static [&'static str] = &[
        "RUN",
        "STATE",
        "STARTED",
        "DURATION",
        "SUCCEEDED",
        "FAILED",
        "ATTEMPTS",
        "VARIABLES",
        "DETAILS",
    ];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["ATTEMPTS", "VARIABLES", "DETAILS"];

    fn cells(&self) -> Vec<String> {
        let wait = self.waiting.as_ref().map(place);
        let start = self.launched_at.or(self.waiting.is_none().then_some(self.started_at));
        let end = self.ended_at.unwrap_or_else(now);
        vec![
            self.number.to_string(),
            run_state(self),
            or_dash(start.map(relative)),
            or_dash(start.map(|start| age(end.since(start).as_secs_f64()))),
            self.succeeded.to_string(),
            self.failed.to_string(),
            if self.attempt == 0 { String::new() } else { self.attempt.to_string() },
            self.variables.join(","),
            Vec::from_iter(self.interruption.clone().into_iter().chain(wait)).join("; "),
        ]
    }
}

/// Returns the state of a run. In the API, a queued run is active.
fn run_state(run: &Run) -> String {
    if run.waiting.is_some() { "queued".to_owned() } else { word(run.state) }
}

/// Describes the runs that wait behind the job's current run.
pub(super) fn queue(status: &AppStatus) -> Option<String> {
    match status.queued_runs {
        0 => None,
        1 => Some("1 further run queued".to_owned()),
        count => Some(format!("{count} further runs queued")),
    }
}

/// Returns a text such as `run 3, place 1: waits for the end of run 2`.
pub(super) fn queued_run(run: &Run, wait: &RunWait) -> String {
    format!("run {}, {}", run.number, place(wait))
}

fn place(wait: &RunWait) -> String {
    format!("place {}: {}", wait.place, wait.reason)
}

pub(super) async fn apps(client: &Client, group: &PathId) -> Result<(), Failure> {
    let statuses = members(client, group).await?;
    let has_jobs = statuses.iter().any(|status| status.app.mezzo.job.is_some());
    if has_jobs && !group.is_root() && matches!(client.global.output, Format::Table) {
        return output::print_text(&tables(&statuses));
    }
    output::print(client.global.output, &app_rows(&statuses))
}

/// Returns the apps and jobs of a group. Fails for an empty group, whose name is probably misspelt.
async fn members(client: &Client, group: &PathId) -> Result<Vec<AppStatus>, Failure> {
    let statuses = client.statuses(group).await?;
    if statuses.is_empty() && !group.is_root() {
        return Err(Failure::new(format!("found no app or job in {group}"))
            .hint("`mezzo app ls` and `mezzo job ls` list all that you may see"));
    }
    Ok(statuses)
}

/// Returns a table of the apps, and a table of the jobs if there are any.
pub(super) fn tables(statuses: &[AppStatus]) -> String {
    let jobs = Vec::from_iter(statuses.iter().filter_map(JobRow::new));
    show::with_table(output::table(&app_rows(statuses)), &jobs)
}

fn app_rows(statuses: &[AppStatus]) -> Vec<AppRow> {
    statuses.iter().filter(|status| status.app.mezzo.job.is_none()).map(AppRow::new).collect()
}

pub(super) async fn jobs(client: &Client, group: &PathId) -> Result<(), Failure> {
    let statuses = members(client, group).await?;
    output::print(client.global.output, &Vec::from_iter(statuses.iter().filter_map(JobRow::new)))
}

pub(super) async fn runs(client: &Client, id: &PathId) -> Result<(), Failure> {
    let runs: Vec<Run> = client.get(&format!("{PREFIX}/runs{id}")).await?;
    show::print(client, &runs, &output::table(&runs))
}

/// Returns a text such as `2 of 3 ready, 1 unknown: a1 has not answered for 4 s`. Omits the
/// ready tasks of a job.
pub(crate) fn readiness(status: &AppStatus) -> String {
    let mut parts = Vec::new();
    if status.app.mezzo.job.is_none() {
        parts.push(format!("{} of {} ready", status.ready, status.target));
    }
    if status.completed > 0 {
        parts.push(format!("{} completed", status.completed));
    }
    parts.extend(unknown_instances(status));
    parts.join(", ")
}

fn details(status: &AppStatus) -> Option<String> {
    let is_unhealthy = |instance: &&InstanceStatus| instance.state == InstanceState::Unhealthy;
    let unhealthy = status.instances.iter().filter(is_unhealthy).count();
    (unknown_instances(status))
        .or_else(|| status.cleanup_warning.clone())
        .or_else(|| status.crash_warning.as_ref().map(|_| "keeps crashing".to_owned()))
        .or_else(|| status.route_warning.as_ref().map(|_| "a route fails".to_owned()))
        .or_else(|| (unhealthy > 0).then(|| format!("{unhealthy} unhealthy")))
}

fn unknown_instances(AppStatus { unknown, silent_agents, .. }: &AppStatus) -> Option<String> {
    let silences = silent_agents.iter().map(|agent| Silence::from(agent).to_string());
    (*unknown > 0).then(|| format!("{unknown} unknown: {}", Vec::from_iter(silences).join(", ")))
}

pub(super) fn urls(status: &AppStatus) -> Vec<String> {
    status.routes.iter().map(|route| route.url.clone()).collect()
}

fn program(app: &App) -> String {
    if app.is_pod() {
        return format!("pod: {}", containers(app));
    }
    app.image().map_or_else(|| command(app), abbreviate_images)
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

pub(crate) fn now() -> Timestamp {
    Timestamp::default().plus(UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Returns the name that a state has in JSON.
pub(super) fn word(state: impl Serialize) -> String {
    serde_json::json!(state).as_str().unwrap_or_default().to_owned()
}

pub(super) fn or_dash(text: Option<String>) -> String {
    text.filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned())
}
