//! `/v2/events`, `/mezzo/v1/endpoints` and `/mezzo/v1/changes`.

use axum::response::IntoResponse;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use mezzo_authorization::Action;
use serde_json::json;

use super::response::EVENT_STREAM;
use super::{Call, Reply};
use crate::endpoints::Update;
use crate::leader::{State, Topic};
use crate::view::Notification;

/// Maximum number of `event_type` parameters that count. Marathon has 29 types.
const EVENT_TYPES_MAX: usize = 64;

pub(super) fn events(state: &mut State, call: &Call) -> Reply {
    let kinds = call.parameters("event_type").drain(..).take(EVENT_TYPES_MAX).collect();
    let response = open(state, call, Topic::Events(kinds), Vec::new())?;
    state.events.push(Notification::restricted(
        "event_stream_attached",
        json!({ "remoteAddress": call.ip }),
    ));
    Ok(response)
}

pub(super) fn endpoints(state: &mut State, call: &Call) -> Reply {
    let apps = call.visible_apps(state)?.into_iter().map(|app| Update::of(&state.core, &app.id));
    let snapshot = apps.chain([Update::Synced]).collect();
    open(state, call, Topic::Endpoints, snapshot)
}

pub(super) fn changes(state: &mut State, call: &Call) -> Reply {
    open(state, call, Topic::Changes, Vec::new())
}

fn open(state: &mut State, call: &Call, topic: Topic, snapshot: Vec<Update>) -> Reply {
    call.caller.acls().check_each(call.caller.name(), Action::ViewApps, [])?;
    let body = state.subscribers.add(&call.caller, call.ip, topic, snapshot)?;
    Ok(([(CONTENT_TYPE, EVENT_STREAM), (CACHE_CONTROL, "no-cache")], body).into_response())
}
