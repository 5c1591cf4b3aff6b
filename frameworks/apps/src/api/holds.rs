//! `/mezzo/v1/held` and `/mezzo/v1/adopt`.

use axum::response::IntoResponse;
use http::StatusCode;
use mezzo_apps_core::{Command, Error};
use mezzo_apps_model::api::{Adopt, PlanSummary};

use super::{Call, Permissions, Reply, changes, response};
use crate::leader::State;

pub(super) fn list(state: &State, call: &Call) -> Reply {
    Ok(response::array(state.core.held().filter(|held| call.caller.may_view(&held.id))))
}

/// Adopts an app, or the held apps of a group. A refusal of one app leaves all of them held.
pub(super) fn adopt(state: &mut State, call: &mut Call) -> Reply {
    let Adopt { dry_run } = serde_json::from_value(call.take_body()?)?;
    let named = call.id()?;
    call.caller.check_manage(&named).or_else(|_| call.caller.check_manage_group(&named))?;

    let ids = state.core.adoptable(&named);
    let mut plan = PlanSummary::default();
    for id in &ids {
        call.caller.check_manage(id)?;
        plan.effects.extend(state.core.plan_adoption(id)?);

        let app = state.core.catalog().app(id).ok_or_else(|| Error::UnknownApp(id.clone()))?;
        changes::check_run(state, call, app)?;
        if !dry_run && *id != named {
            plan.releases.insert(id.clone(), Some(app.config_version()));
        }
    }

    if !dry_run {
        for id in ids {
            call.execute(state, Command::Adopt(id))?;
        }
        let deployment = state.core.deployment_of(&named);
        plan.deployment_id = deployment.map(|running| running.plan().id.to_string());
    }
    Ok(response::json(&plan))
}

pub(super) fn discard(state: &mut State, call: &mut Call) -> Reply {
    let id = call.id()?;
    call.caller.check_manage(&id)?;
    call.execute(state, Command::Discard(id))?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
