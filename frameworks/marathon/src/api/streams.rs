//! `/v2/events`, `/mezzo/v1/endpoints` and `/mezzo/v1/changes`.

use std::collections::BTreeSet;

use axum::response::IntoResponse;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use mezzo_authorization::Action;
use serde_json::json;

use super::response::EVENT_STREAM;
use super::{Call, Permissions, Reply};
use crate::endpoints::Update;
use crate::leader::{State, Topic};
use crate::view::{Audience, Notification};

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
    let core = &state.core;
    let mut apps = BTreeSet::from_iter(call.visible_apps(state)?.iter().map(|app| app.id.clone()));
    apps.extend(core.held().map(|held| held.id).filter(|id| call.caller.may_view(id)));
    let mut snapshot = Vec::from_iter(apps.iter().map(|id| Update::of(core, id)));
    if core.is_recovering(state.now()) && call.caller.belongs_to(&Audience::AllApps) {
        snapshot.insert(0, Update::Recovering);
        snapshot.push(Update::Verified { hosts: state.verified_hosts.clone() });
    }
    snapshot.push(Update::Synced);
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
