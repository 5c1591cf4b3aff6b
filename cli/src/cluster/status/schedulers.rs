//! Summarizes the answers of the schedulers for apps and services.

use hyper::StatusCode;
use mezzo_access::SchedulerKind;
use mezzo_apps_model::api::{AppStatus, Defaults, Held, PREFIX, Volume};
use mezzo_apps_model::masters_backup::{MastersBackup, PATH as MASTERS_BACKUP_PATH};
use mezzo_apps_model::routing::RouterStatus;
use mezzo_apps_model::{App, PathId, SAVE_ANONYMOUS_VOLUMES};
use mezzo_apps_notifications::api::TARGETS_PATH;
use mezzo_health::secrets::MissingVersions;
use mezzo_health::{Check, Finding, Level, Tally, backups, https, notifications, routers, routes};
use mezzo_sdk::Master;
use mezzo_sdk::v1::master::response::GetFrameworks;
use mezzo_services_core::api::{ServiceState, ServiceStatus};
use serde::de::DeserializeOwned;

use crate::app::{self, all_volumes, backup_facts, now, readiness};
use crate::arguments::Global;
use crate::client::scheduler::{Client, RequestError, candidates};
use crate::cluster::client;
use crate::output::findings::{ReportFailure, in_time};
use crate::output::machines::Machines;

/// Maximum number of apps or services whose problems are listed, which keeps the report on one
/// screen.
const PROBLEMS_MAX: usize = 5;
/// The states of apps that need attention, the most urgent first.
const APP_FAULTS: [&str; 7] =
    ["down", "degraded", "failed", "held", "paused", "waiting", "unknown"];

/// The answer of a scheduler.
pub(super) struct Summary<T> {
    pub(super) finding: Finding,
    /// The apps or services. Empty if the scheduler has not listed them.
    pub(super) items: Vec<T>,
}

impl<T> From<Finding> for Summary<T> {
    fn from(finding: Finding) -> Self {
        Summary { finding, items: Vec::new() }
    }
}

pub(super) async fn apps(global: &Global, frameworks: &GetFrameworks) -> Summary<AppStatus> {
    let check = Check("apps");
    let kind = SchedulerKind::APPS;
    let summarize = |statuses: &[AppStatus]| summarize_apps(check, statuses, &[]);
    let mut apps = ask(global, frameworks, check, kind, &format!("{PREFIX}/apps"), summarize).await;
    if apps.items.iter().any(|status| !status.silent_agents.is_empty()) {
        let machines = Machines::fetch(global).await;
        for agent in apps.items.iter_mut().flat_map(|status| &mut status.silent_agents) {
            machines.rename(&mut agent.host);
        }
        apps.finding = summarize(&apps.items);
    }

    let has_answered = apps.finding.level == Level::Ok || !apps.items.is_empty();
    if !has_answered {
        return apps;
    }

    // This list also has jobs, and apps without a definition.
    let summarize = |held: &[Held]| summarize_apps(check, &apps.items, held);
    let held = ask(global, frameworks, check, kind, &format!("{PREFIX}/held"), summarize).await;
    // The first finding stays if nothing is held, or if the second request has failed.
    if held.items.is_empty() { apps } else { Summary { finding: held.finding, ..apps } }
}

fn summarize_apps(check: Check, statuses: &[AppStatus], held: &[Held]) -> Finding {
    let mut tally = Tally::new(&APP_FAULTS).starting_with("down");
    // A held app that is down appears in both states, because each needs its own remedy.
    let is_counted = |status: &&AppStatus| {
        status.app.mezzo.job.is_none() && (status.down || !status.held || held.is_empty())
    };
    let counted = statuses.iter().filter(is_counted);
    let mut states = Vec::from_iter(counted.map(|it| (app::state(it), &it.app.id)));
    states.extend(held.iter().map(|held| ("held".to_owned(), &held.id)));
    for (state, id) in &states {
        tally.add(state, id.as_str());
    }

    let mut unknown = Vec::from_iter(statuses.iter().filter(|status| status.unknown > 0));
    unknown.sort_by_key(|status| !status.down);
    let mut problems = Vec::from_iter(unknown.iter().map(|it| (&it.app.id, readiness(it))));
    problems.extend(statuses.iter().filter_map(|status| {
        let warning = status.cleanup_warning.as_ref().or(status.image_warning.as_ref())?;
        Some((&status.app.id, warning.clone()))
    }));

    let first = most_urgent(&states).or(problems.first().map(|(id, _)| *id));
    let remedy = first.map(|id| format!("`mezzo app explain {id}` gives the reason"));
    let remedy = remedy.unwrap_or_default();
    let problems = problems.iter().map(|(id, problem)| format!("{id}: {problem}"));
    let mut finding = match join_problems(problems.collect()) {
        Some(problems) => check.warning(format!("{tally}; {problems}"), remedy),
        None => tally.finding(check, &remedy),
    };
    if statuses.iter().any(|status| status.down) {
        finding.level = Level::Error;
    }
    finding
}

/// Returns the first app in the most urgent of the states that need attention.
fn most_urgent<'a>(states: &[(String, &'a PathId)]) -> Option<&'a PathId> {
    let in_state = |fault: &&str| states.iter().find(|(state, _)| state == fault);
    APP_FAULTS.iter().find_map(in_state).map(|(_, id)| *id)
}

/// Returns a finding for each app that has not returned with its project.
pub(super) fn stayed_apps(statuses: &[AppStatus]) -> Vec<Finding> {
    let check = Check("projects");
    let stays = statuses.iter().flat_map(|status| &status.stayed);
    let findings = stays.map(|stay| {
        let summary = format!("a release was rolled back; {}", stay.summary);
        if stay.needs_attention {
            check.warning(summary, "apply a file that works with this app as it is now")
        } else {
            check.ok(summary)
        }
    });
    findings.collect()
}

/// Lists the volumes of apps and projects. The check `apps` reports a scheduler that fails.
pub(super) async fn volumes(global: &Global, frameworks: &GetFrameworks) -> Vec<Volume> {
    all_volumes(global, frameworks).await.unwrap_or_default()
}

/// Returns no finding if the scheduler has listed no `volumes`.
pub(super) async fn backups(global: &Global, volumes: &[Volume]) -> Vec<Finding> {
    if volumes.is_empty() {
        return Vec::new();
    }

    let request = async {
        let client = Client::new(global, SchedulerKind::APPS, None).await?;
        Ok(backup_facts::fetch(&client, &PathId::root()).await?)
    };
    match in_time("the app scheduler", request).await {
        Ok(sets) => backups::findings(&sets, now()),
        Err(failure) => {
            vec![backups::CHECK.failed(Level::Error, &failure, "see the scheduler's log")]
        }
    }
}

/// Returns `None` if the caller may not see the age, and for `mezzo dev`, which needs no backup.
/// The finding for apps reports a scheduler that does not answer.
pub(super) async fn masters_backup(global: &Global, frameworks: &GetFrameworks) -> Option<Finding> {
    let kind = SchedulerKind::APPS;
    if candidates(kind, frameworks).is_empty() {
        return None;
    }

    let request = async {
        let client = Client::new(global, kind, None).await?;
        let backup: Option<MastersBackup> = client.get(MASTERS_BACKUP_PATH).await?;
        if backup.is_none() && client.get::<Defaults>(&format!("{PREFIX}/defaults")).await?.dev {
            return Ok(None);
        }
        Ok(Some(mezzo_health::masters_backup::finding(backup.as_ref(), now())))
    };
    in_time("the app scheduler", request).await.ok()?
}

/// Returns no finding without built images. The finding for apps reports a scheduler that does not
/// answer.
pub(super) async fn images(global: &Global, frameworks: &GetFrameworks) -> Vec<Finding> {
    let kind = SchedulerKind::APPS;
    if candidates(kind, frameworks).is_empty() {
        return Vec::new();
    }

    let request = async { Ok(Client::new(global, kind, None).await?.image_report().await?) };
    let report = in_time("the app scheduler", request).await.unwrap_or_default();
    mezzo_health::images::findings(&report)
}

/// Names the apps that lose the files in a `VOLUME`. A scheduler of Mezzo 0.3 gives no finding, and
/// the finding for apps reports a scheduler that does not answer.
pub(super) async fn unkept_volumes(global: &Global, apps: &[&App]) -> Vec<Finding> {
    if apps.iter().all(|app| app.image().is_none()) {
        return Vec::new();
    }

    let request = async {
        let client = Client::new(global, SchedulerKind::APPS, None).await?;
        Ok(client.get(&format!("{PREFIX}/unkept-volumes")).await?)
    };
    let audit = in_time("the app scheduler", request).await.unwrap_or_default();
    mezzo_health::unkept_volumes::findings(&audit)
}

/// Lists the Compose services whose tasks have outlasted the first file after an upgrade.
pub(super) fn tasks_before_mounts(statuses: &[AppStatus]) -> Option<Finding> {
    let apps = statuses.iter().filter(|status| status.predates_mounts).map(|status| &status.app);
    let anonymous = apps
        .clone()
        .flat_map(|app| app.mounts().iter().filter(|mount| mount.is_anonymous_in(&app.id)));
    let hint = match join_problems(anonymous.map(|mount| mount.name.clone()).collect()) {
        Some(names) => format!(
            "`mezzo app restart APP` loses the files of {names}. First {SAVE_ANONYMOUS_VOLUMES}"
        ),
        None => "run `mezzo app restart APP` when it suits you".to_owned(),
    };

    let apps = join_problems(apps.map(|app| app.id.to_string()).collect())?;
    Some(Check("projects").warning(
        format!("tasks from Mezzo 0.2 get growing and lasting volumes at their next start: {apps}"),
        hint,
    ))
}

pub(super) async fn services(
    global: &Global,
    frameworks: &GetFrameworks,
) -> Summary<ServiceStatus> {
    let check = Check("services");
    let summarize = |statuses: &[ServiceStatus]| {
        let mut tally = Tally::new(&[]);
        for status in statuses {
            tally.add(&status.state.to_string(), &status.name);
        }

        let problems = service_problems(statuses);
        let Some((first, _)) = problems.first() else { return check.ok(tally.to_string()) };
        let parts = problems.iter().map(|(name, problem)| format!("{name}: {problem}"));
        check.warning(
            format!("{tally}; {}", join_problems(parts.collect()).unwrap_or_default()),
            format!("`mezzo service explain {first}` gives the reason"),
        )
    };
    ask(global, frameworks, check, SchedulerKind::SERVICES, "/v1/services", summarize).await
}

/// Returns the names of services, each with text such as `backup has failed, 1 of 3 nodes is down`.
fn service_problems(statuses: &[ServiceStatus]) -> Vec<(&str, String)> {
    let mut found = Vec::new();
    for ServiceStatus { name, state, problems, .. } in statuses {
        if !problems.is_empty() {
            found.push((name.as_str(), problems.join(", ")));
        } else if matches!(state, ServiceState::Degraded | ServiceState::Failed) {
            found.push((name.as_str(), state.to_string()));
        }
    }
    found
}

fn join_problems(mut parts: Vec<String>) -> Option<String> {
    if parts.len() > PROBLEMS_MAX {
        let omitted = parts.split_off(PROBLEMS_MAX).len();
        parts.push(format!("{omitted} more"));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Returns `None` without routes that use TLS. The finding for apps reports a scheduler that does
/// not answer.
pub(super) async fn certificates(global: &Global, frameworks: &GetFrameworks) -> Option<Finding> {
    let path = format!("{PREFIX}/certificates");
    let summary =
        ask(global, frameworks, https::CHECK, SchedulerKind::APPS, &path, https::finding).await;
    (!summary.items.is_empty()).then_some(summary.finding)
}

/// Returns `None` if the caller can view no target of notifications.
pub(super) async fn targets(global: &Global, frameworks: &GetFrameworks) -> Option<Finding> {
    let check = notifications::CHECK;
    let kind = SchedulerKind::APPS;
    let summary = ask(global, frameworks, check, kind, TARGETS_PATH, notifications::finding).await;
    (!summary.items.is_empty()).then_some(summary.finding)
}

/// Returns `None` if no app has a route.
pub(super) async fn routing(
    global: &Global,
    frameworks: &GetFrameworks,
    apps: &[AppStatus],
) -> Option<Finding> {
    let check = routers::CHECK;
    let mut routes = apps.iter().flat_map(|status| &status.routes).peekable();
    routes.peek()?;
    if let Some(route) = routes.find(|route| route.failed) {
        return Some(check.error(format!("no router serves {}", route.url), "see `mezzo routes`"));
    }

    // Among users, only an administrator can list the machines of a joined cluster.
    let listing = async { Ok(routers::joined(&client(global)?).await?) };
    let joined = in_time("the master", listing).await.unwrap_or_default();
    let summarize = |statuses: &[RouterStatus]| routers::finding(statuses, joined.len());
    let path = format!("{PREFIX}/routers");
    Some(ask(global, frameworks, check, SchedulerKind::APPS, &path, summarize).await.finding)
}

/// Names the routes whose requests fail, although their apps have ready instances.
pub(super) fn failing_routes(statuses: &[AppStatus]) -> Option<Finding> {
    let failing = statuses.iter().filter_map(|it| Some((&it.app.id, it.route_warning.as_ref()?)));
    let (first, _) = failing.clone().next()?;
    let message = join_problems(failing.map(|(id, warning)| format!("{id}: {warning}")).collect())?;
    Some(routes::CHECK.error(message, format!("see `mezzo app logs {first}` and `mezzo routes`")))
}

/// Warns of the first service whose version of a secret is gone.
pub(super) async fn service_secrets(global: &Global, master: &Master) -> Option<Finding> {
    let request = async {
        let client = Client::new(global, SchedulerKind::SERVICES, None).await?;
        Ok(client.get("/v1/secrets").await?)
    };
    let services = in_time("the service scheduler", request).await.ok()?;
    MissingVersions::of_services(master, services).await.first_finding()
}

/// Gets `path` from a scheduler, if that scheduler is among the `frameworks`.
pub(super) async fn ask<T: DeserializeOwned>(
    global: &Global,
    frameworks: &GetFrameworks,
    check: Check,
    kind: &'static SchedulerKind,
    path: &str,
    summarize: impl FnOnce(&[T]) -> Finding,
) -> Summary<T> {
    if candidates(kind, frameworks).is_empty() {
        return check.skipped(format!("no {kind} is registered")).into();
    }

    let request = async {
        match Client::new(global, kind, None).await?.get(path).await {
            Err(RequestError::Refused(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _)) => {
                Ok(check.skipped(format!("you may not use the {kind}")).into())
            }
            answer => {
                let items: Vec<T> = answer?;
                Ok(Summary { finding: summarize(&items), items })
            }
        }
    };
    in_time(&format!("the {kind}"), request).await.unwrap_or_else(|failure| {
        check.failed(Level::Error, &failure, "run `mezzo doctor` on the scheduler's machine").into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remedy_is_for_the_most_urgent_app() {
        let [a, b, c] = ["/a", "/b", "/c"].map(|id| id.parse::<PathId>().unwrap());
        let states = [("running", &a), ("waiting", &b), ("down", &c)];
        let states = states.map(|(state, id)| (state.to_owned(), id));
        assert_eq!(most_urgent(&states), Some(&c));
        assert_eq!(most_urgent(&states[..1]), None);
    }
}
