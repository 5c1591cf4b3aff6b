//! `/mezzo/v1`, which [`mezzo_apps_model::api`] describes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::response::IntoResponse;
use http::StatusCode;
use mezzo_apps_core::{Change, Command, DeploymentId, Error, Plan, Source, Transition};
use mezzo_apps_model::api::{
    self, AppPage, AppStatus, Apply, ApplyMode, Replace, Restart, Rollback, Scale,
};
use mezzo_apps_model::{App, AppChange, ChangeKind, Invalid, PathId};
use mezzo_free_text::Values;

use super::changes::Force;
use super::{ApiError, Call, Permissions, Reply, apps, changes, response};
use crate::leader::State;
use crate::view::RouteView;

pub(super) fn apply(state: &mut State, call: &mut Call) -> Reply {
    let Apply {
        definition,
        mode,
        defaults,
        force,
        dry_run,
        remove,
        mut pending_secrets,
        message,
        pull,
        pause_on_failure,
        must_start,
        saved_images,
        began_at,
        waits,
        compose_file,
        ..
    } = serde_json::from_value(call.take_body()?)?;
    if !dry_run {
        pending_secrets.clear();
    }

    call.request.source = if mode == ApplyMode::Replace { Source::File } else { Source::Command };
    call.request.message = message;
    call.request.pull = pull;
    call.request.pauses_on_failure = pause_on_failure;
    call.request.must_start = must_start;
    call.request.saved_images = saved_images;
    call.request.allows_unbuilt_images = dry_run;
    call.request.began_at = began_at;
    call.request.waits = waits;
    call.request.compose_file = compose_file;
    call.set_force(force);

    // Report a missing or existing app first, because it can cause misleading errors in the parser.
    if mode != ApplyMode::Replace
        && definition.get("apps").or(definition.get("pods")).or(definition.get("groups")).is_none()
        && let Some(Ok(id)) = definition["id"].as_str().map(str::parse)
    {
        check_mode(state, call, &id, mode)?;
    }

    let mut definitions = changes::parse(state, call, |parser| {
        parser.with_defaults(defaults).apply(definition, mode)
    })?;
    definitions.removed = remove;
    let ids = Vec::from_iter(definitions.apps.iter().map(|app| app.id.clone()));
    for id in &ids {
        check_mode(state, call, id, mode)?;
    }

    let mut plan =
        changes::plan_with_secrets(state, call, Change::Define(definitions), &pending_secrets)?;
    if must_start {
        changes::try_out(state, call, &mut plan, force)?;
    }
    deploy(state, call, plan, ids, force, dry_run)
}

pub(super) fn roll_back(state: &mut State, call: &mut Call) -> Reply {
    let Rollback { version, release, with_data, message, force, dry_run } =
        serde_json::from_value(call.take_body()?)?;
    call.request.source = Source::Command;
    call.request.message = message;
    call.set_force(force);

    let id = call.id()?;
    let is_project = check_manage_app_or_group(state, call, &id)?;
    if is_project && version.is_some() {
        let rule = format!("'{id}' is a project; name the number of a release");
        return Err(Invalid::at("/version", rule).into());
    }
    if !is_project && release.is_some() {
        let rule = format!("'{id}' is no project; name a version from `mezzo app versions {id}`");
        return Err(Invalid::at("/release", rule).into());
    }

    if !is_project {
        let plan = changes::plan(state, call, Change::RollBackApp(id.clone(), version))?;
        return deploy(state, call, plan, vec![id], force, dry_run);
    }
    let plan = changes::plan(state, call, Change::RollBackProject { id, release, with_data })?;
    let ids = Vec::from_iter(plan.returning().cloned());
    deploy(state, call, plan, ids, force, dry_run)
}

pub(super) fn restart(state: &mut State, call: &mut Call) -> Reply {
    let Restart { apps, message, pull, force, dry_run } =
        serde_json::from_value(call.take_body()?)?;
    call.request.source = Source::Command;
    call.request.message = message;
    call.request.pull = pull;
    call.set_force(force);

    for id in &apps {
        check_manage_app_or_group(state, call, id)?;
    }
    let plan = changes::plan(state, call, Change::Restart(Vec::from_iter(apps)))?;
    let ids = Vec::from_iter(plan.apps.keys().cloned());
    deploy(state, call, plan, ids, force, dry_run)
}

pub(super) fn scale(state: &mut State, call: &mut Call) -> Reply {
    let Scale { factor, force, dry_run } = serde_json::from_value(call.take_body()?)?;
    call.request.source = Source::Command;

    let id = call.id()?;
    check_manage_app_or_group(state, call, &id)?;
    let plan = changes::plan(state, call, Change::ScaleProject(id, factor))?;
    let ids = Vec::from_iter(plan.apps.keys().cloned());
    deploy(state, call, plan, ids, force, dry_run)
}

/// Checks that the caller may change an app, or a group with all its apps. Returns true for a
/// group.
fn check_manage_app_or_group(state: &State, call: &Call, id: &PathId) -> Result<bool, ApiError> {
    let catalog = state.core.catalog();
    if catalog.group(id).is_none() || !call.caller.may_view_group(id) {
        call.caller.check_manage(id)?;
        catalog.app(id).ok_or_else(|| Error::UnknownApp(id.clone()))?;
        return Ok(false);
    }

    call.caller.check_manage_group(id)?;
    for app in catalog.apps(id) {
        call.caller.check_manage(&app.id)?;
    }
    Ok(true)
}

/// Describes the effects of a plan on the apps of the request, and starts the plan unless this is a
/// dry run.
pub(super) fn deploy(
    state: &mut State,
    call: &Call,
    plan: Plan,
    ids: Vec<PathId>,
    force: bool,
    dry_run: bool,
) -> Reply {
    let planned = |id: &PathId| plan.apps.get(id)?.new.as_ref();
    let definitions = ids.iter().filter_map(|id| planned(id).or(state.core.catalog().app(id)));
    let mut releases = BTreeMap::from_iter(
        definitions.clone().map(|app| (app.id.clone(), Some(app.config_version()))),
    );
    releases.extend(plan.apps.iter().map(|(id, transition)| (id.clone(), transition.release())));
    releases.extend(plan.pruned().map(|id| (id.clone(), None)));
    let mut result = api::PlanSummary {
        release: if plan.is_empty() { state.core.release_of_plan(&plan) } else { None },
        releases,
        replaced_settings: plan.replaced_settings(),
        image_ports: definitions.clone().filter_map(|app| image_ports(app)).collect(),
        roles: definitions.map(|app| (app.id.clone(), app.role.clone())).collect(),
        deployment_id: None,
        changes: ids.into_iter().map(|id| describe(&plan, id, call.requested_values())).collect(),
        effects: state.core.effects(&plan, force),
        harms: plan.harms.clone(),
        planned_at: dry_run.then_some(plan.version),
    };

    if !dry_run && !plan.is_empty() {
        let plan = changes::start(state, call, plan, Force::requested(force))?;
        for id in plan.apps.keys() {
            apps::announce(state, call, id);
        }
        result.release = state.core.release_of_plan(&plan);
        result.deployment_id = Some(plan.id.to_string());
    }

    Ok(response::json(&result))
}

fn image_ports(app: &App) -> Option<(PathId, Vec<u16>)> {
    Some((app.id.clone(), app.declared_image()?.ports.clone()))
}

fn check_mode(state: &State, call: &Call, id: &PathId, mode: ApplyMode) -> Result<(), ApiError> {
    call.caller.check_manage(id)?;
    match (mode, state.core.catalog().app(id)) {
        (ApplyMode::Create, Some(_)) => Err(ApiError::AppExists(id.clone())),
        (ApplyMode::Update, None) => Err(Error::UnknownApp(id.clone()).into()),
        _ => Ok(()),
    }
}

fn describe(plan: &Plan, id: PathId, values: Values) -> AppChange {
    let Some(Transition { old, new: Some(new), .. }) = plan.apps.get(&id) else {
        return AppChange { id, kind: ChangeKind::Unchanged, is_job: false, fields: Vec::new() };
    };

    let mut change = AppChange::between(old.as_deref(), new, values);
    let config = new.config_version();
    if config < new.version && old.as_ref().is_some_and(|old| old.config_version() != config) {
        change.kind = ChangeKind::Revert;
    } else if change.kind == ChangeKind::Unchanged
        && config == new.version
        && new.mezzo.job.is_none()
    {
        // The plan contains an equal definition only for a restart.
        change.kind = ChangeKind::Restart;
    }
    change
}

/// Needs no permission, because the errors of definitions name the role too.
pub(super) fn defaults(state: &State, _: &Call) -> Reply {
    Ok(response::json(&api::Defaults {
        role: state.settings.default_role.clone(),
        dev: state.node.flags.is_dev,
    }))
}

pub(super) fn list(state: &State, call: &Call) -> Reply {
    let routes = RouteView::new(state);
    let apps = call.visible_apps(state)?;
    Ok(response::array(apps.into_iter().filter_map(|app| status(state, call, &routes, &app.id))))
}

pub(super) fn page(state: &State, call: &Call) -> Reply {
    let wants_jobs = call.parameter("kind").map(|kind| kind == "job");
    let text = call.parameter("text").unwrap_or_default().to_lowercase();
    let first = call.parameter("first").and_then(|first| first.parse().ok()).unwrap_or(0);

    let mut matches = call.visible_apps(state)?;
    matches.retain(|app| {
        wants_jobs.is_none_or(|jobs| jobs == app.mezzo.job.is_some())
            && app.id.as_str().contains(&text)
    });

    let routes = RouteView::new(state);
    if call.parameter("order").is_some_and(|order| order == "attention") {
        let core = &state.core;
        let now = state.now();
        matches.sort_by_cached_key(|app| {
            let needs_attention =
                core.needs_attention(&app.id) || routes.warning(&app.id).is_some();
            Reverse((core.is_down(now, app), needs_attention, app.version))
        });
    }

    let apps = matches.iter().skip(first).take(AppPage::SIZE).filter_map(|app| {
        Some(AppStatus { instances: Vec::new(), ..status(state, call, &routes, &app.id)? })
    });
    Ok(response::json(&AppPage { total: matches.len(), apps: apps.collect() }))
}

pub(super) fn show(state: &State, call: &Call) -> Reply {
    Ok(response::json(&status(state, call, &RouteView::new(state), &call.visible_app(state)?.id)))
}

fn status(state: &State, call: &Call, routes: &RouteView<'_>, id: &PathId) -> Option<AppStatus> {
    let mut status = state.core.status(state.now(), id, |other| call.caller.may_view(other))?;
    call.caller.values([id]).apply(&mut status);

    let deployment = status.deployment.map(|deployment| redacted(call, deployment));
    let status = AppStatus {
        deployment,
        router_port: routes.http_port(),
        routes: routes.of_app(id),
        route_warning: routes.warning(id),
        ..status
    };
    Some(status.judged(state.now().into()))
}

pub(super) fn deployment(state: &State, call: &Call) -> Reply {
    let deployment =
        DeploymentId::parse(call.item()).and_then(|id| state.core.deployment_status(id));
    let deployment =
        deployment.ok_or_else(|| ApiError::UnknownDeployment(call.item().to_owned()))?;
    Ok(response::json(&redacted(call, deployment)))
}

pub(super) fn progress(state: &State, call: &mut Call) -> Reply {
    let query: api::Progress = serde_json::from_value(call.take_body()?)?;
    for id in query.releases.keys().chain(query.replaced_settings.keys()) {
        call.caller.check_manage(id)?;
    }

    let progress = state.core.progress(state.now(), &query, &|id| call.caller.may_view(id));
    Ok(response::json(&redacted(call, progress)))
}

/// Removes the apps that the caller may not view, and the reason, which may describe those apps.
fn redacted(call: &Call, mut deployment: api::Deployment) -> api::Deployment {
    call.caller.values(&deployment.apps).apply(&mut deployment);
    if deployment.apps.extract_if(.., |app| !call.caller.may_view(app)).count() > 0 {
        deployment.reason = None;
    }
    deployment
}

pub(super) fn promote(state: &mut State, call: &mut Call) -> Reply {
    let id = call.managed_app(state)?.id.clone();
    let running =
        state.core.deployment_of(&id).into_iter().flat_map(|running| running.plan().apps.keys());
    for app in running.chain(state.core.catalog().apps_of_handover(&id)) {
        call.caller.check_manage(app)?;
    }

    let deployment = state.core.promote(state.now(), &id, call.caller.name())?;
    state.changed_apps.insert(id.clone());
    Ok(response::json(&state.core.deployment_status(deployment)))
}

pub(super) fn rebalance(state: &mut State, call: &mut Call) -> Reply {
    let id = call.managed_app(state)?.id.clone();
    super::unkept_volumes::check_stops(state, call, [&id])?;
    call.execute(state, Command::Rebalance(id.clone()))?;
    let status = state.core.status(state.now(), &id, |other| call.caller.may_view(other));
    Ok(response::json(&status.and_then(|status| status.rebalance)))
}

pub(super) fn replace(state: &mut State, call: &mut Call) -> Reply {
    let Replace { index, dry_run } = serde_json::from_value(call.take_body()?)?;
    let app = call.managed_app(state)?;
    // The new instance reserves resources and creates volumes.
    changes::check_run(state, call, &app)?;
    // Other apps of the project may lose their data too, even if only an earlier release of this
    // app shares their volumes.
    if !app.is_resident() {
        call.caller.check_manage_group(&app.volume_project())?;
    }

    let effects = state.core.effects_of_replacing(&app.id, index)?;
    let command = Command::Replace { app: app.id.clone(), index };
    let harms = state.core.harms_of(&command)?;
    if !dry_run {
        call.execute(state, command)?;
    }
    Ok(response::json(&api::PlanSummary { effects, harms, ..api::PlanSummary::default() }))
}

pub(super) fn versions(state: &State, call: &Call) -> Reply {
    Ok(response::json(&state.core.versions(&call.visible_app(state)?.id)))
}

pub(super) fn runs(state: &State, call: &Call) -> Reply {
    let job = call.visible_app(state)?;
    let mut runs = state.core.run_statuses(state.now(), job, |id| call.caller.may_view(id));
    call.caller.values([&job.id]).apply(&mut runs);
    Ok(response::json(&runs))
}

pub(super) fn start_run(state: &mut State, call: &mut Call) -> Reply {
    let request: Option<api::StartRun> = serde_json::from_value(call.take_optional_body()?)?;
    let job = call.managed_app(state)?;
    changes::check_run(state, call, &job)?;
    changes::try_gang(state, call, &job)?;

    call.execute(state, Command::StartRun(job.id.clone(), request.unwrap_or_default()))?;
    let runs = state.core.run_statuses(state.now(), &job, |id| call.caller.may_view(id));
    Ok(response::json(&runs.last()))
}

pub(super) fn run_command(state: &mut State, call: &mut Call) -> Reply {
    let command = serde_json::from_value(call.take_body()?)?;
    let id = call.id()?;
    if check_manage_app_or_group(state, call, &id)? {
        return Err(Invalid::at("/id", format!("'{id}' is a group; name one of its apps")).into());
    }

    let plan = changes::deploy(state, call, Change::Run(id, command))?;
    Ok(response::json(&plan.apps.keys().next()))
}

pub(super) fn keep_alive(state: &mut State, call: &Call) -> Reply {
    let job = call.managed_app(state)?;
    call.execute(state, Command::KeepAlive(job.id.clone()))?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) fn stop_runs(state: &mut State, call: &mut Call) -> Reply {
    let job = call.managed_app(state)?;
    let command = match call.parameter("run") {
        Some(text) => {
            let rule = |_| Invalid::at("/run", format!("'{text}' is not the number of a run"));
            Command::StopRun(job.id.clone(), text.parse().map_err(rule)?)
        }
        None => Command::StopRuns(job.id.clone()),
    };
    call.execute(state, command)?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
