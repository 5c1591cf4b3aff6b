//! Summarizes the answers of the schedulers for apps and services.

use hyper::StatusCode;
use mezzo_access::SchedulerKind;
use mezzo_apps_model::api::{AppStatus, Held, PREFIX};
use mezzo_apps_model::{PathId, SAVE_ANONYMOUS_VOLUMES};
use mezzo_health::{Check, Finding, Level, Tally, join_problems};
use mezzo_sdk::v1::master::response::GetFrameworks;
use mezzo_services_core::api::{ServiceState, ServiceStatus};
use serde::de::DeserializeOwned;

use crate::app::{self, readiness};
use crate::arguments::Global;
use crate::client::scheduler::{Client, RequestError, candidates};
use crate::output::findings::{ReportFailure, in_time};
use crate::output::machines::Machines;

/// The states of apps that need attention, the most urgent first.
const APP_FAULTS: [&str; 7] =
    ["down", "degraded", "failed", "held", "paused", "waiting", "unknown"];

/// The answer of a scheduler.
pub(super) struct Summary<T> {
    pub(super) finding: Finding,
    /// The apps or services. Empty if the scheduler has not listed them.
    pub(super) items: Vec<T>,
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

/// Lists the Compose services whose tasks have outlasted the first file after an upgrade.
pub(super) fn tasks_before_mounts(statuses: &[AppStatus]) -> Option<Finding> {
    let apps = statuses.iter().filter(|status| status.task_lacks_mounts).map(|status| &status.app);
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

async fn ask<T: DeserializeOwned>(
    global: &Global,
    frameworks: &GetFrameworks,
    check: Check,
    kind: &'static SchedulerKind,
    path: &str,
    summarize: impl FnOnce(&[T]) -> Finding,
) -> Summary<T> {
    match list(global, frameworks, check, kind, path).await {
        Ok(items) => Summary { finding: summarize(&items), items },
        Err(finding) => Summary { finding, items: Vec::new() },
    }
}

/// Gets `path` from a scheduler, if that scheduler is among the `frameworks`. The error says why
/// `check` cannot run.
pub(super) async fn list<T: DeserializeOwned>(
    global: &Global,
    frameworks: &GetFrameworks,
    check: Check,
    kind: &'static SchedulerKind,
    path: &str,
) -> Result<Vec<T>, Finding> {
    if candidates(kind, frameworks).is_empty() {
        return Err(check.skipped(format!("no {kind} is registered")));
    }

    let request = async {
        match Client::new(global, kind, None).await?.get(path).await {
            Err(RequestError::Refused(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _)) => {
                Ok(Err(check.skipped(format!("you may not use the {kind}"))))
            }
            answer => Ok(Ok(answer?)),
        }
    };
    in_time(&format!("the {kind}"), request).await.map_err(|failure| {
        check.failed(Level::Error, &failure, "run `mezzo doctor` on the scheduler's machine")
    })?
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
