//! `/mezzo/v1/domains` and `/mezzo/v1/claims`.

use axum::response::IntoResponse;
use http::StatusCode;
use mezzo_apps_core::{Change, Claim, Command, DomainError, Error};
use mezzo_authorization::Action;

use super::changes::Force;
use super::{Call, Permissions, Reply, changes, response};
use crate::leader::State;

pub(super) fn list(state: &State, call: &Call) -> Reply {
    let caller = &call.caller;
    let mut domains = state.core.domains();
    if !caller.may_all(Action::ManageApps) {
        domains.retain(|domain| caller.may_view_owner(&domain.role));
        for domain in &mut domains {
            domain.foreign_routes.retain(|route| caller.may_view(&route.app));
        }
    }
    Ok(response::json(&domains))
}

/// The role is a parameter, because the audit log has the URL but not the body.
pub(super) fn assign(state: &mut State, call: &mut Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    let name = named_claim(call)?;
    let text = name.to_string();
    let role = Some(call.parameter("role").unwrap_or_default());
    call.execute(state, Command::Assign { name, role, force: call.flag("force") })?;

    let assigned = state.core.domains().into_iter().find(|domain| domain.name == text);
    Ok(response::json(&assigned))
}

pub(super) fn release(state: &mut State, call: &mut Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    let name = named_claim(call)?;
    let force = call.flag("force");
    call.execute(state, Command::Assign { name, role: None, force })?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) fn claims(state: &State, call: &Call) -> Reply {
    let caller = &call.caller;
    let mut claims = Vec::new();
    for mut claim in state.core.claims() {
        claim.apps.retain(|app| caller.may_view(app));
        // The groups of a shared role must not learn each other's hosts.
        if !claim.apps.is_empty() || caller.may_view_group(&claim.group) {
            claims.push(claim);
        }
    }
    Ok(response::json(&claims))
}

pub(super) fn free(state: &mut State, call: &mut Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    let claim = named_claim(call)?;
    if !state.core.catalog().is_claimed(&claim) {
        return Err(Error::from(DomainError::Unclaimed(claim)).into());
    }

    let force = call.flag("force");
    if force {
        let plan = changes::plan(state, call, Change::RemoveRoutes(claim.clone()))?;
        if !plan.apps.is_empty() {
            changes::start(state, call, plan, Force::requested(force))?;
        }
    }

    call.execute(state, Command::Free { claim, force })?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn named_claim(call: &Call) -> Result<Claim, Error> {
    Ok(call.item().parse()?)
}
