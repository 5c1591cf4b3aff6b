//! `/v2/groups`.
//!
//! A group lists the status of each pod, with the definition in `spec`. An earlier version of a
//! group shows that version's apps with the group's current settings. Mezzo adds the parameter
//! `cancelDeployments` to DELETE, which overrides only running deployments.

use std::sync::Arc;

use mezzo_apps_core::{Change, Error};
use mezzo_apps_model::{App, GroupUpdate, Invalid, Timestamp};
use serde_json::{Value, json};

use super::{ApiError, Call, Permissions, Reply, changes, response};
use crate::leader::State;
use crate::view::{self, AppView, Embeds, Envelope, GroupTree};

pub(super) fn show(state: &State, call: &Call) -> Reply {
    tree(state, call, call.visible_apps(state)?, None)
}

pub(super) fn apps(state: &State, call: &Call) -> Reply {
    let embeds = Embeds::NONE.and(&call.parameters("embed"));
    let apps = call.listed_apps(state)?;
    Ok(response::array(apps.into_iter().map(|app| AppView::new(state, &call.caller, app, embeds))))
}

pub(super) fn versions(state: &State, call: &Call) -> Reply {
    call.visible_apps(state)?;
    let group = state.core.catalog().group(&call.id()?);
    Ok(response::array(group.into_iter().flat_map(|group| group.versions.iter().rev())))
}

pub(super) fn version(state: &State, call: &Call) -> Reply {
    call.visible_apps(state)?;
    let version = call.item().parse()?;
    let apps = state.core.catalog().apps_at(&call.id()?, version)?;
    tree(
        state,
        call,
        apps.iter().filter(|app| call.caller.may_view(&app.id)).collect(),
        Some(version),
    )
}

fn tree(state: &State, call: &Call, apps: Vec<&Arc<App>>, version: Option<Timestamp>) -> Reply {
    let id = call.id()?;
    let mut tree = GroupTree::new(state, &call.caller, &call.parameters("embed"), version);
    for app in apps {
        tree.add_app(app);
    }

    for group in state.core.catalog().groups(&id) {
        let existed = version.is_none_or(|version| group.versions.first() <= Some(&version));
        if existed && call.caller.may_view_group(&group.id) {
            tree.add_group(&group.id);
        }
    }

    Ok(response::json(&tree.group(&id)))
}

pub(super) fn create(state: &mut State, call: &mut Call) -> Reply {
    let base = call.id()?;
    let body = call.take_body()?;
    let GroupUpdate::Define(definitions) =
        changes::parse(state, call, |parser| parser.group(&base, body))?
    else {
        return Err(Invalid::at("/", "version and scaleBy are allowed only with PUT").into());
    };

    let id = definitions.groups.first().map_or(base, |group| group.id.clone());
    call.caller.check_manage_group(&id)?;
    if state.core.catalog().group(&id).is_some() {
        return Err(ApiError::GroupExists(id));
    }
    if state.core.catalog().app(&id).is_some() {
        return Err(ApiError::AppExists(id));
    }

    let plan = changes::deploy(state, call, Change::Define(definitions))?;
    Ok(response::created(
        format!("{}/v2/groups{id}", state.node.replica.url()),
        response::deployment(&plan),
    ))
}

pub(super) fn update(state: &mut State, call: &mut Call) -> Reply {
    let body = call.take_body()?;
    update_with(state, call, body)
}

/// Changes only `enforceRole`.
pub(super) fn patch(state: &mut State, call: &mut Call) -> Reply {
    let id = call.id()?;
    let body = call.take_body()?;
    call.caller.check_manage_group(&id)?;
    state.core.catalog().group(&id).ok_or(Error::UnknownGroup(id))?;
    update_with(state, call, json!({ "enforceRole": body["enforceRole"] }))
}

fn update_with(state: &mut State, call: &Call, body: Value) -> Reply {
    let base = call.id()?;
    // Like a definition, a request to scale or roll back may name a group below the group in the
    // path.
    let named =
        body["id"].as_str().filter(|id| id.parse().as_ref() != Ok(&base)).unwrap_or_default();
    let id = base.join(named).map_err(|error| Invalid::at("/id", error))?;
    call.caller.check_manage_group(&id)?;

    let change = match changes::parse(state, call, |parser| parser.group(&base, body))? {
        GroupUpdate::Rollback(version) => Change::RevertGroup(id, version),
        GroupUpdate::Scale(factor) => Change::ScaleGroup(id, factor),
        GroupUpdate::Define(definitions) => Change::Define(definitions),
    };

    if call.flag("dryRun") {
        let plan = changes::plan(state, call, change)?;
        return Ok(response::json(&Envelope::Steps(view::steps(&plan))));
    }
    Ok(response::deployment(&*changes::deploy(state, call, change)?))
}

pub(super) fn remove(state: &mut State, call: &mut Call) -> Reply {
    let id = call.id()?;
    call.caller.check_manage_group(&id)?;
    let plan = changes::plan(state, call, Change::RemoveGroup(id))?;

    let mut force = changes::Force::requested(call.flag("force"));
    force.replaces_deployments |= call.flag("cancelDeployments");
    Ok(response::deployment(&*changes::start(state, call, plan, force)?))
}
