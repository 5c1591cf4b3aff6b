//! `/v2/tasks` and `/v2/apps/ID/tasks`.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use mezzo_apps_core::{Change, Command, Instance, InstanceId};
use mezzo_apps_model::{App, Invalid};
use mezzo_sdk::v1::TaskState;

use super::{ApiError, Call, Permissions, Reply, changes, response};
use crate::json::Lazy;
use crate::leader::State;
use crate::view::{self, Envelope, TaskView};

pub(super) fn list_in_group(state: &State, call: &Call) -> Reply {
    Ok(list(state, call, &call.listed_apps(state)?))
}

pub(super) fn list_of_app(state: &State, call: &Call) -> Reply {
    Ok(list(state, call, &[call.visible_app(state)?]))
}

fn list(state: &State, call: &Call, apps: &[&Arc<App>]) -> Response {
    if call.wants_text {
        return String::from_iter(apps.iter().map(|app| view::tasks_as_text(&state.core, app)))
            .into_response();
    }

    let names = [call.parameters("status"), call.parameters("status[]")].concat();
    let states = BTreeSet::from_iter(
        names
            .iter()
            .filter_map(|name| TaskState::from_str_name(&format!("TASK_{}", name.to_uppercase()))),
    );

    let instances = apps
        .iter()
        .flat_map(|app| state.core.instances(&app.id).chain(state.core.reservations(&app.id)));
    let selected =
        instances.filter(|instance| states.is_empty() || states.contains(&instance.task.state));
    response::json(&Envelope::Tasks(Lazy::new(selected.map(TaskView::new))))
}

pub(super) fn kill_of_app(state: &mut State, call: &mut Call) -> Reply {
    let app = call.managed_app(state)?;
    let host = call.parameter("host").filter(|host| host != "*");
    let is_selected =
        |instance: &&Instance| host.as_ref().is_none_or(|host| *host == instance.agent.hostname);
    let instances =
        state.core.instances(&app.id).chain(state.core.reservations(&app.id)).filter(is_selected);
    let ids = instances.map(|instance| instance.id.clone()).collect();
    kill(state, call, ids, |tasks| response::json(&Envelope::Tasks(tasks)))
}

pub(super) fn kill_one(state: &mut State, call: &mut Call) -> Reply {
    let app = call.managed_app(state)?;
    let id = InstanceId::parse(call.item())
        .filter(|id| id.app == app.id && state.core.instance(id).is_some());
    let id = id.ok_or_else(|| ApiError::UnknownTask(call.item().to_owned()))?;
    kill(state, call, vec![id], |tasks| response::json(&Envelope::Task(tasks.first())))
}

/// Ignores tasks that have already ended, as Marathon does.
pub(super) fn kill_listed(state: &mut State, call: &mut Call) -> Reply {
    let body = call.take_body()?;
    let listed =
        body["ids"].as_array().ok_or_else(|| Invalid::at("/ids", "must be a list of task ids"))?;

    let mut ids = BTreeSet::new();
    for (index, id) in listed.iter().enumerate() {
        let id = id.as_str().and_then(InstanceId::parse);
        let id = id.ok_or_else(|| {
            Invalid::at(format!("/ids({index})"), "must be the id of an app's task")
        })?;
        call.caller.check_manage(&id.app)?;
        if state.core.instance(&id).is_some() {
            ids.insert(id);
        }
    }

    kill(state, call, Vec::from_iter(ids), |tasks| response::json(&Envelope::Tasks(tasks)))
}

/// `respond` builds the response from the tasks, as they were before the kill.
fn kill(
    state: &mut State,
    call: &Call,
    instances: Vec<InstanceId>,
    respond: fn(&[TaskView<'_>]) -> Response,
) -> Reply {
    let wipe = call.flag("wipe");
    if call.flag("scale") {
        if wipe {
            return Err(ApiError::ScaleAndWipe);
        }
        let plan = changes::deploy(state, call, Change::KillAndScale(instances))?;
        return Ok(response::deployment(&plan));
    }

    let known = instances.iter().filter_map(|id| state.core.instance(id));
    let response = respond(&Vec::from_iter(known.map(TaskView::new)));

    call.execute(state, Command::Kill { instances, wipe })?;
    Ok(response)
}
