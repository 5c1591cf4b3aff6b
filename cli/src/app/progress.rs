//! `--wait`: prints a line on stderr whenever a deployment or a run advances.

mod project_return;
mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use hyper::{Method, StatusCode};
use mezzo_apps_model::api::{
    AppStatus, Deployment, DeploymentState, InstanceState, PREFIX, PlanSummary, Progress, Run,
    RunState, TaskFailure,
};
use mezzo_apps_model::{App, Job, PathId, Seconds, Timestamp};
use mezzo_health::Silence;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::client::{Client, RequestError};
use super::list;
use crate::output::failure::{Failure, note};

/// Minimum time between two reads of the state. A busy scheduler reports changes all the time.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum time between two reads of the state. The end of a deadline is no change in the
/// scheduler.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// Time to wait for a lost scheduler. It covers a failover of both the scheduler and the master.
pub(super) const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of apps that are read one by one. For more, one list of all apps is cheaper.
const SINGLE_READS_MAX: usize = 8;
/// Time that a running instance has for becoming ready, before a line names the obstacle.
const USUAL_START_TIME: Duration = Duration::from_secs(5);

/// Follows a deployment, and its rollback, until it ends or needs a decision.
pub(super) async fn deployment(client: &Client, id: &str) -> Result<(), Failure> {
    wait(client, of_deployment(id)).await
}

/// Follows all apps of a plan, changed or not, until they are deployed, fail or need a decision.
pub(super) async fn plan(client: &Client, plan: PlanSummary) -> Result<(), Failure> {
    let PlanSummary { deployment_id, releases, replaced_settings, release, .. } = plan;
    if deployment_id.is_none() && releases.is_empty() {
        return Ok(());
    }

    let waited = Seconds::default();
    wait(client, Progress { deployment_id, releases, replaced_settings, release, waited }).await
}

fn of_deployment(id: &str) -> Progress {
    Progress { deployment_id: Some(id.to_owned()), ..Progress::default() }
}

async fn wait(client: &Client, query: Progress) -> Result<(), Failure> {
    let release = query.release.clone();
    let mut lines = Lines::new();
    let (ended, statuses) = follow(client, query, &mut lines).await?;
    if let Some(release) = &release {
        project_return::report(client, release, &mut lines).await?;
    }

    if let Some(held) = statuses.iter().find(|status| status.held) {
        let id = &held.app.id;
        return Err(Failure::new(format!("the deployment waits, because {id} is held"))
            .hint(format!("continue with `mezzo app adopt {id}`")));
    }

    let reason = ended.reason.as_deref().unwrap_or("it was cancelled");
    let name = subject(&ended, &statuses).map_or("NAME", PathId::as_str);
    // The rollback of one app would leave the other apps with the new release.
    let whole = match &release {
        Some(release) if ended.apps.len() > 1 => release.project.as_str(),
        _ => name,
    };
    let choice = format!(
        "continue with `mezzo app promote {name}`, or undo with `mezzo app rollback {whole}`"
    );

    let outcome = match (ended.state, &ended.rollback_id) {
        (DeploymentState::Succeeded | DeploymentState::Running, _) => {
            if !lines.printed.is_empty() {
                lines.print("done");
            }
            return routes::finish(client, statuses).await;
        }
        (DeploymentState::AwaitingPromotion, _) => {
            lines.print(&format!("the canaries are ready; {choice}"));
            return Ok(());
        }
        (DeploymentState::Paused, _) => {
            let failure = Failure::new(format!("the deployment is paused: {reason}"));
            let names_commands = reason.contains("`mezzo ");
            return Err(if names_commands { failure } else { failure.hint(choice) });
        }
        (DeploymentState::Failed, None) => "failed",
        (DeploymentState::Failed, Some(rollback)) => {
            lines.print(&format!("rolling back: {reason}"));
            if ended.apps.len() > 1 {
                lines.print("the other apps keep their new definitions; see `mezzo app ls`");
            }
            match follow(client, of_deployment(rollback), &mut lines).await?.0.state {
                DeploymentState::Succeeded => "failed and was rolled back",
                _ => "failed, and its rollback did not finish",
            }
        }
    };

    let status = statuses.iter().find(|status| status.app.id.as_str() == name);
    let hint = if status.is_some_and(|status| status.app.mezzo.job.is_some()) {
        format!("`mezzo job logs {name}` prints its output, and `mezzo job run {name}` repeats it")
    } else if status.is_some_and(has_unhealthy_instance) {
        format!("see `mezzo app logs {name}` and `mezzo app logs {name} --checks`")
    } else {
        format!("see `mezzo app logs {name} --failed` and `mezzo app explain {name}`")
    };
    Err(Failure::new(format!("the deployment {outcome}: {reason}")).hint(hint))
}

fn has_unhealthy_instance(status: &AppStatus) -> bool {
    status.instances.iter().any(|instance| instance.state == InstanceState::Unhealthy)
}

/// Returns whether a migration's run belongs to a release that has been rolled back.
fn is_abandoned(status: &AppStatus, run: &Run) -> bool {
    status.app.mezzo.runs_on_deploy()
        && run.state != RunState::Succeeded
        && run.ended_at.is_some_and(|end| end <= status.app.version)
        && status.waiting.is_none()
}

/// Returns the app that has ended the wait.
fn subject<'a>(ended: &'a Deployment, statuses: &'a [AppStatus]) -> Option<&'a PathId> {
    if let [id] = &ended.apps[..] {
        return Some(id);
    }
    if let Some((named, _)) = ended.reason.as_ref().and_then(|reason| reason.split_once(": ")) {
        return ended.apps.iter().find(|id| id.as_str() == named);
    }

    let has_state = |status: &&AppStatus| {
        status.deployment.as_ref().is_some_and(|own| own.state == ended.state)
    };
    statuses.iter().find(has_state).map(|status| &status.app.id)
}

async fn follow(
    client: &Client,
    mut query: Progress,
    lines: &mut Lines,
) -> Result<(Deployment, Vec<AppStatus>), Failure> {
    let mut printed_reason = None;
    watch(client, async |client| {
        query.waited = Seconds::new(lines.start.elapsed().as_secs());
        let deployment: Deployment = match &query.deployment_id {
            Some(id) if query.releases.is_empty() => {
                client.get(&format!("{PREFIX}/deployments/{id}")).await?
            }
            _ => {
                client.call(Method::POST, &format!("{PREFIX}/progress"), Some(json!(query))).await?
            }
        };
        if deployment.rollback_id.is_some() {
            return Ok(Some((deployment, Vec::new())));
        }

        let statuses = statuses(client, &deployment.apps).await?;
        for status in &statuses {
            if status.app.mezzo.job.is_none() {
                lines.report(status, deployment.version, instance_counts(status));
            } else if let Some(run) = &status.last_run
                && !is_abandoned(status, run)
            {
                let since = run.started_at.max(deployment.version);
                lines.report_run(status, run, since);
            }
        }

        let is_waiting = statuses.iter().any(|status| status.held);
        let has_ended = deployment.state != DeploymentState::Running;
        // A removed app has no status that could explain the wait.
        if statuses.is_empty()
            && !has_ended
            && deployment.reason != printed_reason
            && let Some(reason) = &deployment.reason
        {
            lines.print(printed_reason.insert(reason.clone()));
        }

        Ok((has_ended || is_waiting).then_some((deployment, statuses)))
    })
    .await
}

/// Follows an app until its instance `index` is ready, or is no longer needed.
pub(super) async fn instance(client: &Client, id: &PathId, index: u32) -> Result<(), Failure> {
    let mut lines = Lines::new();
    let earlier_failure = client.status(id).await?.last_failure;
    let gave_up = watch(client, async |client| {
        let mut status = client.status(id).await?;
        if status.last_failure == earlier_failure {
            status.last_failure = None;
        }
        lines.report(&status, Timestamp::default(), instance_counts(&status));

        let mut in_slot = status.instances.iter().filter(|instance| instance.index == index);
        if in_slot.any(|instance| instance.state == InstanceState::Ready)
            || status.ready >= status.target as usize
        {
            return Ok(Some(false));
        }
        Ok(status.gave_up.then_some(true))
    });

    if gave_up.await? {
        return Err(Failure::new(format!("instance {index} of {id} has failed too often"))
            .hint(format!("see `mezzo app logs {id} --failed`")));
    }
    Ok(())
}

/// Follows a run of a job until it ends.
pub(super) async fn run(client: &Client, id: &PathId, number: u64) -> Result<(), Failure> {
    let mut lines = Lines::new();
    let mut has_output = false;
    let ended = watch(client, async |client| {
        let (runs, status) = match runs_and_status(client, id).await {
            Err(RequestError::Refused(StatusCode::NOT_FOUND, _)) => {
                return Ok(Some(Err("was stopped, because the job was removed")));
            }
            answer => answer?,
        };
        let Some(run) = runs.iter().find(|run| run.number == number) else {
            return Ok(Some(Err("was stopped")));
        };

        lines.report_run(&status, run, run.started_at);
        has_output = run.state != RunState::Active && !has_never_begun(&status, run);
        Ok(match run.state {
            RunState::Active => None,
            RunState::Succeeded => Some(Ok(())),
            RunState::Failed => Some(Err("failed")),
            RunState::Stopped => Some(Err("was stopped")),
        })
    });

    let Err(outcome) = ended.await? else { return Ok(()) };
    let failure = Failure::new(format!("run {number} of {id} {outcome}"));
    let hint = format!("`mezzo job logs {id} --run {number}` prints its output");
    Err(if has_output { failure.hint(hint) } else { failure })
}

async fn runs_and_status(
    client: &Client,
    id: &PathId,
) -> Result<(Vec<Run>, AppStatus), RequestError> {
    Ok((client.get(&format!("{PREFIX}/runs{id}")).await?, client.status(id).await?))
}

/// Calls `read` now and after each change in the scheduler, until it returns a value. Survives a
/// failover.
pub(super) async fn watch<T>(
    client: &Client,
    mut read: impl AsyncFnMut(&Client) -> Result<Option<T>, RequestError>,
) -> Result<T, Failure> {
    let mut lost_at = None;
    loop {
        let session = async {
            let mut changes = client.events(&format!("{PREFIX}/changes")).await?;
            loop {
                if let Some(value) = read(client).await? {
                    return Ok::<T, RequestError>(value);
                }
                lost_at = None;
                sleep(REFRESH_INTERVAL).await;
                if let Ok(change) = timeout(IDLE_INTERVAL, changes.next()).await {
                    change?;
                }
            }
        };

        match session.await {
            Err(error) if error.is_temporary() && lost_at.is_none() => {
                note("lost the connection to the app scheduler; reconnecting");
                lost_at = Some(Instant::now());
            }
            Err(error)
                if error.is_temporary()
                    && lost_at.is_some_and(|time| time.elapsed() < RECONNECT_TIMEOUT) => {}
            result => return Ok(result?),
        }

        sleep(RECONNECT_INTERVAL).await;
        client.relocate().await;
    }
}

/// Returns the statuses of those apps that have not been removed.
async fn statuses(client: &Client, ids: &[PathId]) -> Result<Vec<AppStatus>, RequestError> {
    if ids.len() > SINGLE_READS_MAX {
        let ids = BTreeSet::from_iter(ids);
        let all = client.statuses(&PathId::root()).await?;
        return Ok(all.into_iter().filter(|status| ids.contains(&status.app.id)).collect());
    }

    let mut statuses = Vec::new();
    for id in ids {
        match client.status(id).await {
            Err(RequestError::Refused(StatusCode::NOT_FOUND, _)) => {}
            status => statuses.push(status?),
        }
    }
    Ok(statuses)
}

/// Returns a text such as `1 of 3 ready, 2 starting, 3 old`.
fn instance_counts(status: &AppStatus) -> String {
    let (old, others): (Vec<_>, Vec<_>) = status.instances.iter().partition(|instance| {
        instance.outdated
            && !matches!(instance.state, InstanceState::Stopping | InstanceState::Unknown)
    });

    let count = |state| others.iter().filter(|instance| instance.state == state).count();
    let rest = counts([
        (count(InstanceState::Starting), "starting"),
        (count(InstanceState::Unhealthy), "unhealthy"),
        (count(InstanceState::Unknown), "unknown"),
        (count(InstanceState::Unreachable), "unreachable"),
        (old.len(), "old"),
        (count(InstanceState::Stopping), "stopping"),
        (status.completed as usize, "completed"),
    ]);

    let ready = count(InstanceState::Ready);
    let target = status.target as usize;
    match status.app.mezzo.min_healthy_time.filter(|time| !time.0.is_zero()) {
        Some(time) if ready == target && old.len() == target && target > 0 => {
            format!(
                "{ready} of {target} ready{rest}; the new instances must stay ready for {:?}",
                time.0
            )
        }
        _ => format!("{ready} of {target} ready{rest}"),
    }
}

/// Returns a text such as `run 2: 1 of 3 succeeded, 2 running`. A gang names its attempt instead
/// of its failures.
fn task_counts(status: &AppStatus, run: &Run) -> String {
    let completions = status.app.mezzo.job.as_ref().map_or(0, |job| job.completions);
    let wanted = if run.size > 0 { run.size } else { completions };
    let tasks: &[_] = if has_never_begun(status, run) { &[] } else { &status.instances };
    let silent = tasks.iter().filter(|instance| instance.silent_since.is_some()).count();
    let answering = tasks.iter().filter(|instance| instance.silent_since.is_none());
    let starting = answering.filter(|rank| run.attempt > 0 && rank.started_at.is_none()).count();
    let running = tasks.len() - silent - starting;
    let tasks = counts([(running, "running"), (starting, "starting"), (silent, "unknown")]);

    let Run { number, succeeded, failed, attempt, .. } = run;
    if *attempt > 0 {
        format!("run {number}, attempt {attempt}: {succeeded} of {wanted} succeeded{tasks}")
    } else {
        let failures = counts([(*failed as usize, "failed")]);
        format!("run {number}: {succeeded} of {wanted} succeeded{tasks}{failures}")
    }
}

/// Returns whether a gang's run has had no attempt, so that any tasks belong to another run.
fn has_never_begun(status: &AppStatus, run: &Run) -> bool {
    status.app.gang().is_some() && run.attempt == 0
}

/// Returns whether a new instance runs, but has yet to pass its checks.
fn awaits_checks(status: &AppStatus) -> bool {
    status.instances.iter().any(|instance| {
        instance.state == InstanceState::Starting
            && instance.started_at.is_some()
            && !instance.outdated
    })
}

/// Describes the condition that a running instance must meet to become ready.
fn describe_checks(app: &App) -> String {
    let Some(port) = app.only_checked_port() else {
        return "the program runs; waiting for its checks to pass".to_owned();
    };

    let image = app.mezzo.image_volumes.iter().flat_map(|settings| &settings.declared);
    let exposed = Vec::from_iter(image.flat_map(|image| &image.ports).map(u16::to_string));
    let clue = if exposed.is_empty() || exposed.contains(&port) {
        String::new()
    } else {
        format!(" (its image exposes {})", exposed.join(", "))
    };
    format!(
        "waiting for the program to listen on 0.0.0.0:{port}{clue}; if the port or the address is \
         wrong, correct it, and deploy again with --force"
    )
}

fn describe_failure(failure: &TaskFailure) -> String {
    format!("a task failed on {}: {}", failure.host, failure.message)
}

fn counts<const N: usize>(counts: [(usize, &str); N]) -> String {
    counts
        .map(|(count, label)| if count == 0 { String::new() } else { format!(", {count} {label}") })
        .concat()
}

/// Prints each fact about an app once, with the elapsed time.
pub(super) struct Lines {
    start: Instant,
    /// The latest failure, progress and reason for waiting of each app.
    printed: BTreeMap<PathId, [Option<String>; 3]>,
    /// The start of the latest reported silence of each host. The text of a silence changes every
    /// second.
    silent_since: BTreeMap<String, Timestamp>,
    /// The time since which each app [awaits its checks](awaits_checks).
    unchecked_since: BTreeMap<PathId, Instant>,
}

impl Lines {
    pub(super) fn new() -> Lines {
        Lines {
            start: Instant::now(),
            printed: BTreeMap::new(),
            silent_since: BTreeMap::new(),
            unchecked_since: BTreeMap::new(),
        }
    }

    fn report(&mut self, status: &AppStatus, since: Timestamp, progress: String) {
        let failure = status.last_failure.as_ref().filter(|failure| failure.time >= since);
        let overdue_checks = self.overdue_checks(status);
        let waiting = status.waiting.as_ref().or(overdue_checks.as_ref());
        self.print_news(status, failure.map(describe_failure), progress, waiting);
    }

    /// Describes the checks of a slow instance. The download of its image does not count.
    fn overdue_checks(&mut self, status: &AppStatus) -> Option<String> {
        if !awaits_checks(status) {
            self.unchecked_since.remove(&status.app.id);
            return None;
        }

        let since = self.unchecked_since.entry(status.app.id.clone()).or_insert_with(Instant::now);
        (since.elapsed() >= USUAL_START_TIME).then(|| describe_checks(&status.app))
    }

    /// Like [`report`](Self::report), but leaves out the facts about the runs ahead in the queue.
    fn report_run(&mut self, status: &AppStatus, run: &Run, since: Timestamp) {
        let has_queue = status.app.mezzo.job.as_ref().is_some_and(Job::queues_runs);
        let is_own =
            |failure: &&TaskFailure| failure.time >= since && (run.failed > 0 || !has_queue);
        let failure = (run.interruption.clone())
            .or_else(|| status.last_failure.as_ref().filter(is_own).map(describe_failure));

        let (progress, waiting) = match &run.waiting {
            Some(wait) => (list::queued_run(run, wait), None),
            None => (task_counts(status, run), status.waiting.as_ref()),
        };
        self.print_news(status, failure, progress, waiting);
    }

    fn print_news(
        &mut self,
        status: &AppStatus,
        failure: Option<String>,
        progress: String,
        waiting: Option<&String>,
    ) {
        let id = &status.app.id;
        // After a failure the reason for waiting is the launch delay, whose countdown would fill
        // the screen.
        let mut waiting = if failure.is_none() { waiting.cloned() } else { None };

        let mut printed = self.printed.remove(id).unwrap_or_default();
        // The sentence about an unhealthy instance changes with each failed check.
        let [_, last_progress, last_waiting] = &printed;
        let has_no_news = last_progress.as_ref() == Some(&progress) && last_waiting.is_some();
        if has_no_news && has_unhealthy_instance(status) {
            waiting = None;
        }

        for (old, new) in printed.iter_mut().zip([failure, Some(progress), waiting]) {
            if let Some(text) = new.filter(|text| old.as_ref() != Some(text)) {
                self.print(&format!("{id}: {text}"));
                *old = Some(text);
            }
        }
        self.printed.insert(id.clone(), printed);

        for agent in &status.silent_agents {
            if self.silent_since.get(&agent.host).is_none_or(|reported| *reported < agent.since) {
                self.silent_since.insert(agent.host.clone(), agent.since);
                self.print(&Silence::from(agent).to_string());
            }
        }
    }

    pub(super) fn print(&self, text: &str) {
        note(&format!("{:6.1}s  {text}", self.start.elapsed().as_secs_f64()));
    }
}
