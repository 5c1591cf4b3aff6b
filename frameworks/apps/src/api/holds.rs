//! `/mezzo/v1/held` and `/mezzo/v1/adopt`.

use axum::response::IntoResponse;
use http::StatusCode;
use mezzo_apps_core::Command;
use mezzo_apps_model::api::{Adopt, PlanSummary};

use super::{Call, Permissions, Reply, changes, response};
use crate::leader::State;

pub(super) fn list(state: &State, call: &Call) -> Reply {
    Ok(response::array(state.core.held().filter(|held| call.caller.may_view(&held.id))))
}

pub(super) fn adopt(state: &mut State, call: &mut Call) -> Reply {
    let Adopt { dry_run } = serde_json::from_value(call.take_body()?)?;
    let id = call.id()?;
    call.caller.check_manage(&id)?;

    let effects = state.core.plan_adoption(&id)?;
    changes::check_run(state, call, &*call.managed_app(state)?)?;

    let mut deployment_id = None;
    if !dry_run {
        call.execute(state, Command::Adopt(id.clone()))?;
        deployment_id = state.core.deployment_of(&id).map(|running| running.plan().id.to_string());
    }

    Ok(response::json(&PlanSummary { deployment_id, effects, ..PlanSummary::default() }))
}

pub(super) fn discard(state: &mut State, call: &mut Call) -> Reply {
    let id = call.id()?;
    call.caller.check_manage(&id)?;
    call.execute(state, Command::Discard(id))?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
