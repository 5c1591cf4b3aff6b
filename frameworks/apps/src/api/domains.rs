//! `/mezzo/v1/domains`.

use axum::response::IntoResponse;
use http::StatusCode;
use mezzo_apps_core::Command;
use mezzo_authorization::Action;

use super::{Call, Permissions, Reply, response};
use crate::leader::State;

pub(super) fn list(state: &State, call: &Call) -> Reply {
    let caller = &call.caller;
    let mut domains = state.core.domains();
    if !caller.may_all(Action::ManageApps) {
        domains.retain(|domain| caller.may(Action::ViewRoles, Some(&domain.role)));
        for domain in &mut domains {
            domain.foreign_routes.retain(|route| caller.may_view(&route.app));
        }
    }
    Ok(response::json(&domains))
}

/// The role is a parameter, because the audit log has the URL but not the body.
pub(super) fn assign(state: &mut State, call: &mut Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    let name = call.item().to_owned();
    let role = call.parameter("role").unwrap_or_default();
    state.core.execute(state.now(), Command::AssignDomain { name, role })?;
    let assigned = state.core.domains().into_iter().find(|domain| domain.name == call.item());
    Ok(response::json(&assigned))
}

pub(super) fn release(state: &mut State, call: &mut Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    state.core.execute(state.now(), Command::ReleaseDomain(call.item().to_owned()))?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
