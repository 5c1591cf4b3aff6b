//! `/v2/apps`.
//!
//! As in Marathon, a partial PUT with `version` and other fields gets 422. Port mappings are
//! dropped on the host's network, and port definitions on other networks.
//!
//! Unlike in Marathon, a partial update keeps `resourceLimits` and `executorResources`. The
//! resources of an app with persistent volumes can change, and its volumes can grow. A missing
//! secret gives 422, or the header `Warning` if an agent may have it.

use std::collections::BTreeSet;

use http::Method;
use mezzo_apps_core::{Change, Error};
use mezzo_apps_model::{App, Definitions, Invalid, PathId, requested_version};
use mezzo_free_text::Values;
use mezzo_scheduler_shell::DispatchError;
use serde_json::Value;

use super::changes::Force;
use super::selector::LabelSelector;
use super::{ApiError, Call, Permissions, Reply, changes, pods, response};
use crate::json::Lazy;
use crate::leader::State;
use crate::view::{AppView, Embeds, Envelope, Notification, PodChange};

/// Maximum number of apps in a bulk update. An app takes a hundred times the memory of its shortest
/// JSON.
const UPDATES_MAX: usize = 20_000;

pub(super) fn list(state: &State, call: &Call) -> Reply {
    let selector: LabelSelector = call.parameter("label").unwrap_or_default().parse()?;
    let [id, cmd] = ["id", "cmd"].map(|name| call.parameter(name).map(|part| part.to_lowercase()));
    let contains = |text: Option<&str>, part: &Option<String>| {
        part.as_ref().is_none_or(|part| text.is_some_and(|text| text.to_lowercase().contains(part)))
    };

    let mut apps = call.listed_apps(state)?;
    apps.retain(|app| {
        // A search in hidden text would reveal it letter by letter.
        let command = call.caller.values([&app.id]).of(&app.cmd);
        contains(Some(app.id.as_str()), &id)
            && contains(command.as_deref(), &cmd)
            && selector.matches(&app.labels)
    });

    let embeds = Embeds::SUMMARY.and(&call.parameters("embed"));
    let views = apps.into_iter().map(|app| AppView::new(state, &call.caller, app, embeds));
    Ok(response::json(&Envelope::Apps(Lazy::new(views))))
}

pub(super) fn list_in_group(state: &State, call: &Call) -> Reply {
    let embeds = Embeds::DETAILS.and(&call.parameters("embed"));
    let views = call
        .listed_apps(state)?
        .into_iter()
        .map(|app| AppView::new(state, &call.caller, app, embeds));
    Ok(response::json(&Envelope::AppsInGroup(Lazy::new(views))))
}

pub(super) fn show(state: &State, call: &Call) -> Reply {
    let embeds = Embeds::DETAILS.and(&call.parameters("embed"));
    let view = AppView::new(state, &call.caller, call.visible_app(state)?, embeds);
    Ok(response::json(&Envelope::App(view)))
}

pub(super) fn versions(state: &State, call: &Call) -> Reply {
    let versions = state.core.catalog().versions(&call.visible_app(state)?.id);
    Ok(response::json(&Envelope::Versions(Lazy::new(versions))))
}

pub(super) fn version(state: &State, call: &Call) -> Reply {
    let id = &call.visible_app(state)?.id;
    let version = call.item().parse()?;
    let app = state
        .core
        .catalog()
        .app_version(id, version)
        .ok_or_else(|| Error::UnknownVersion(id.clone(), version))?;

    let embeds = Embeds::NONE.and(&call.parameters("embed"));
    Ok(response::json(&AppView::new(state, &call.caller, &app, embeds)))
}

pub(super) fn create(state: &mut State, call: &mut Call) -> Reply {
    let body = call.take_body()?;
    let app = changes::parse(state, call, |parser| parser.replace(None, body))?;

    let id = app.id.clone();
    call.caller.check_manage(&id)?;
    if state.core.catalog().app(&id).is_some() {
        return Err(ApiError::AppExists(id));
    }

    let plan = changes::deploy(state, call, define(vec![app]))?;
    announce(state, call, &id);

    let app = state.core.catalog().app(&id).ok_or(DispatchError::Internal)?;
    let embeds = Embeds::SUMMARY.and(&call.parameters("embed"));
    // The deployment of an app without instances has already ended.
    let view = AppView::new(state, &call.caller, app, embeds).with_deployment(plan.id);
    Ok(response::created(location(state, &id), response::with_deployment(&plan, &view)))
}

/// Handles `PUT` and `PATCH` of one app.
pub(super) fn update(state: &mut State, call: &mut Call) -> Reply {
    let id = call.id()?;
    let body = call.take_body()?;

    let exists = state.core.catalog().app(&id).is_some();
    let app = read_update(state, call, &id, body)?;
    let plan = changes::deploy(state, call, define(vec![app]))?;
    announce(state, call, &id);

    let response = response::deployment(&plan);
    Ok(if exists { response } else { response::created(location(state, &id), response) })
}

/// Handles `PUT` and `PATCH` of a list of apps.
pub(super) fn update_many(state: &mut State, call: &mut Call) -> Reply {
    let bodies = match call.take_body()? {
        Value::Array(bodies) if bodies.len() <= UPDATES_MAX => bodies,
        _ => {
            return Err(
                Invalid::at("/", format!("must be a list of at most {UPDATES_MAX} apps")).into()
            );
        }
    };

    let mut ids = BTreeSet::new();
    let mut read = |body: Value| {
        let id =
            body["id"].as_str().ok_or_else(|| Invalid::at("/id", "must be the id of an app"))?;
        let id: PathId = id.parse().map_err(|error| Invalid::at("/id", error))?;
        if !ids.insert(id.clone()) {
            return Err(Invalid::at("/id", format!("'{id}' is defined twice")).into());
        }
        read_update(state, call, &id, body)
    };

    let mut apps = Vec::new();
    for (index, body) in bodies.into_iter().enumerate() {
        match read(body) {
            Ok(app) => apps.push(app),
            Err(ApiError::Core(Error::Invalid(invalid))) => {
                return Err(invalid.below(format!("/({index})")).into());
            }
            Err(error) => return Err(error),
        }
    }

    let plan = changes::deploy(state, call, define(apps))?;
    Ok(response::deployment(&plan))
}

pub(super) fn restart(state: &mut State, call: &mut Call) -> Reply {
    let change = Change::Restart(vec![call.managed_app(state)?.id.clone()]);
    Ok(response::deployment(&*changes::deploy(state, call, change)?))
}

pub(super) fn remove(state: &mut State, call: &mut Call) -> Reply {
    let plan = changes::plan(state, call, Change::RemoveApp(call.managed_app(state)?.id.clone()))?;
    // Only this request of Marathon's API is forced by default.
    let replaces_deployments = call.flag_or("force", true);
    let force = Force { replaces_deployments, breaks_sites: call.flag("force") };
    Ok(response::deployment(&*changes::start(state, call, plan, force)?))
}

/// Returns the definition that an app has after an update. A partial update that has only a version
/// rolls back.
fn read_update(state: &State, call: &Call, id: &PathId, body: Value) -> Result<App, ApiError> {
    call.caller.check_manage(id)?;

    let catalog = state.core.catalog();
    let is_patch = call.method == Method::PATCH;
    let is_partial = match catalog.app(id) {
        None if is_patch => return Err(Error::UnknownApp(id.clone()).into()),
        None if id.is_root() => return Err(Invalid::at("/id", "must not be empty").into()),
        None => false,
        Some(_) => is_patch || call.flag_or("partialUpdate", true),
    };
    if !is_partial {
        return Ok(changes::parse(state, call, |parser| parser.replace(Some(id), body))?);
    }

    match requested_version(&body)? {
        None => Ok(changes::parse(state, call, |parser| parser.update(Some(id), body))?),
        Some(version) => {
            let former = catalog
                .app_version(id, version)
                .ok_or_else(|| Error::UnknownVersion(id.clone(), version))?;
            if let Some(current) = catalog.app(id) {
                former.validate_change(current)?;
            }
            Ok(App::clone(&former))
        }
    }
}

pub(super) fn define(apps: Vec<App>) -> Change {
    Change::Define(Definitions { apps, ..Definitions::default() })
}

fn location(state: &State, id: &PathId) -> String {
    format!("{}/v2/apps{id}", state.node.replica.url())
}

/// Sends `api_post_event`, which makes load balancers read the app again.
pub(super) fn announce(state: &mut State, call: &Call, id: &PathId) {
    if state.subscribers.want_events()
        && let Some(app) = state.core.catalog().app(id)
    {
        if app.is_pod() {
            pods::announce(state, call, id, PodChange::Updated);
        } else {
            state.events.push(Notification::ApiPost {
                app_id: id.clone(),
                client_ip: call.ip,
                uri: call.uri.path().to_owned(),
                app_definition: Values::Hidden.of::<App>(app).to_json(false),
            });
        }
    }
}
