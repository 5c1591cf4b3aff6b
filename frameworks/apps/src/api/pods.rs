//! `/v2/pods`.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::response::IntoResponse;
use http::StatusCode;
use mezzo_apps_core::{Change, Command, Error, Instance, InstanceId};
use mezzo_apps_model::{App, Invalid, PathId};
use mezzo_free_text::Values;
use mezzo_scheduler_shell::DispatchError;
use serde_json::Value;

use super::{ApiError, Call, Permissions, Reply, apps, changes, response};
use crate::leader::State;
use crate::view::{Embeds, Notification, PodChange, PodInstanceStatus, PodStatus};

pub(super) fn list(state: &State, call: &Call) -> Reply {
    Ok(response::array(visible_pods(state, call)?.map(|pod| definition(call, pod))))
}

pub(super) fn show(state: &State, call: &Call) -> Reply {
    Ok(response::json(&definition(call, visible_pod(state, call)?)))
}

pub(super) fn statuses(state: &State, call: &Call) -> Reply {
    let pods = visible_pods(state, call)?;
    Ok(response::array(pods.map(|pod| PodStatus::new(state, &call.caller, pod, Embeds::NONE))))
}

pub(super) fn status(state: &State, call: &Call) -> Reply {
    Ok(response::json(&PodStatus::new(
        state,
        &call.caller,
        visible_pod(state, call)?,
        Embeds::NONE,
    )))
}

pub(super) fn versions(state: &State, call: &Call) -> Reply {
    Ok(response::array(state.core.catalog().versions(&visible_pod(state, call)?.id)))
}

pub(super) fn version(state: &State, call: &Call) -> Reply {
    let id = &visible_pod(state, call)?.id;
    let version = call.item().parse()?;
    let pod = state.core.catalog().app_version(id, version);
    Ok(response::json(&definition(
        call,
        &*pod.ok_or_else(|| Error::UnknownVersion(id.clone(), version))?,
    )))
}

pub(super) fn create(state: &mut State, call: &mut Call) -> Reply {
    let pod = read(state, call)?;
    if state.core.catalog().app(&pod.id).is_some() {
        return Err(ApiError::AppExists(pod.id));
    }
    let location = format!("{}/v2/pods{}", state.node.replica.url(), pod.id);
    Ok(response::created(location, deploy(state, call, pod, PodChange::Created)?))
}

pub(super) fn update(state: &mut State, call: &mut Call) -> Reply {
    let path = call.id()?;
    let pod = read(state, call)?;
    if pod.id != path {
        return Err(ApiError::DifferentIds { path, body: pod.id });
    }
    deploy(state, call, pod, PodChange::Updated)
}

pub(super) fn remove(state: &mut State, call: &mut Call) -> Reply {
    let id = managed_pod(state, call)?;
    let plan = changes::deploy(state, call, Change::RemoveApp(id.clone()))?;
    announce(state, call, &id, PodChange::Deleted);
    Ok((StatusCode::ACCEPTED, response::deployment(&plan)).into_response())
}

pub(super) fn kill_one(state: &mut State, call: &mut Call) -> Reply {
    let killed = kill(state, call, &[call.item().to_owned()])?;
    let instance = killed.first().ok_or_else(|| ApiError::UnknownTask(call.item().to_owned()))?;
    Ok(response::json(&PodInstanceStatus::new(instance, Values::Shown)))
}

pub(super) fn kill_listed(state: &mut State, call: &mut Call) -> Reply {
    let ids: Vec<String> = serde_json::from_value(call.take_body()?)?;
    let killed = kill(state, call, &ids)?;
    Ok(response::array(
        killed.iter().map(|instance| PodInstanceStatus::new(instance, Values::Shown)),
    ))
}

/// Returns the instances as they were before. Ignores ids that are not instances of the pod.
fn kill(state: &mut State, call: &Call, ids: &[String]) -> Result<Vec<Instance>, ApiError> {
    let pod = managed_pod(state, call)?;
    let ids = BTreeSet::from_iter(ids.iter().filter_map(|id| InstanceId::parse(id)));
    let known = ids.iter().filter(|id| id.app == pod).filter_map(|id| state.core.instance(id));
    let killed = Vec::from_iter(known.cloned());

    let instances = killed.iter().map(|instance| instance.id.clone()).collect();
    call.execute(state, Command::Kill { instances, wipe: call.flag("wipe") })?;
    Ok(killed)
}

fn read(state: &State, call: &mut Call) -> Result<App, ApiError> {
    let body = call.take_body()?;
    if body["containers"][0].is_null() {
        return Err(Invalid::at("/containers", "must list at least one container").into());
    }
    let pod = changes::parse(state, call, |parser| parser.replace(None, body))?;
    call.caller.check_manage(&pod.id)?;
    Ok(pod)
}

fn deploy(state: &mut State, call: &Call, pod: App, change: PodChange) -> Reply {
    let id = pod.id.clone();
    let plan = changes::deploy(state, call, apps::define(vec![pod]))?;
    announce(state, call, &id, change);
    let stored = state.core.catalog().app(&id).ok_or(DispatchError::Internal)?;
    Ok(response::with_deployment(&plan, &definition(call, stored)))
}

pub(super) fn announce(state: &mut State, call: &Call, id: &PathId, change: PodChange) {
    state.events.push(Notification::PodChanged {
        pod_id: id.clone(),
        change,
        client_ip: call.ip,
        uri: call.uri.path().to_owned(),
    });
}

fn definition(call: &Call, pod: &App) -> Value {
    let visible = call.caller.values([&pod.id]).of(pod);
    visible.to_pod_json(Embeds::NONE.and(&call.parameters("embed")).mezzo)
}

fn visible_pods<'a>(
    state: &'a State,
    call: &Call,
) -> Result<impl Iterator<Item = &'a Arc<App>>, ApiError> {
    Ok(call.visible_apps(state)?.into_iter().filter(|app| app.is_pod()))
}

fn visible_pod<'a>(state: &'a State, call: &Call) -> Result<&'a Arc<App>, ApiError> {
    call.visible_app(state).ok().filter(|app| app.is_pod()).ok_or(ApiError::UnknownPod(call.id()?))
}

fn managed_pod(state: &State, call: &Call) -> Result<PathId, ApiError> {
    let app = call.managed_app(state)?;
    if app.is_pod() { Ok(app.id.clone()) } else { Err(ApiError::UnknownPod(app.id.clone())) }
}
