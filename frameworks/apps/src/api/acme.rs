//! `/mezzo/v1/acme`, and the routers' questions about challenges.

use axum::response::IntoResponse;
use http::StatusCode;
use mezzo_apps_certificates::validate_settings;
use mezzo_authorization::Action;

use super::certificates::check_storage;
use super::{ApiError, Call, Reply, response};
use crate::leader::State;
use crate::tls::Registration;

pub(super) fn show(state: &State, call: &Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    if state.certificates.account().is_none() {
        // The settings may exist, but be unreadable.
        check_storage(state)?;
    }
    Ok(response::json(&state.certificates.acme_settings()))
}

/// Runs again once the authority has accepted the settings, because the leader's loop must not wait
/// for that.
pub(super) fn enable(state: &mut State, call: &mut Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    check_storage(state)?;

    let Some(account) = call.account.take() else {
        let settings = serde_json::from_value(call.take_body()?)?;
        validate_settings(&settings)?;
        let former = state.certificates.account().cloned();
        return Err(ApiError::AccountNeeded(Box::new(Registration { settings, former })));
    };

    let settings = &account.settings;
    let principal = call.caller.name();
    tracing::info!(
        principal,
        directory = settings.directory,
        domains = ?settings.domains,
        "ACME is on"
    );
    state.certificates.enable_acme(account);
    show(state, call)
}

pub(super) fn disable(state: &mut State, call: &mut Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    check_storage(state)?;
    state.certificates.disable_acme();
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) fn challenge(state: &State, call: &Call) -> Reply {
    call.check_router(&state.node)?;
    let host = call.parameter("host").unwrap_or_default();
    let answer = state.certificates.published().answer(&host, call.item());
    Ok(answer.map(str::to_owned).ok_or(StatusCode::NOT_FOUND).into_response())
}
