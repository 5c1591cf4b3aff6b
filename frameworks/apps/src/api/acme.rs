//! `/mezzo/v1/acme`, and the routers' questions about challenges.

use axum::response::IntoResponse;
use http::StatusCode;
use mezzo_apps_certificates::validate_settings;
use mezzo_apps_model::certificates::{AcmeSettings, Reissue};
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
        let settings: AcmeSettings = serde_json::from_value(call.take_body()?)?;
        validate_settings(&settings)?;
        check_change(state, call, Some(&settings))?;
        let former = state.certificates.account_at(&settings.directory).cloned();
        return Err(ApiError::AccountNeeded(Box::new(Registration { settings, former })));
    };

    // A host may have received its certificate during the registration.
    let settings = &account.settings;
    check_change(state, call, Some(settings))?;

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
    check_change(state, call, None)?;
    state.certificates.disable_acme();
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) fn reissue(state: &mut State, call: &mut Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    check_storage(state)?;

    let Reissue { host } = serde_json::from_value(call.take_body()?)?;
    state.certificates.reissue(host.as_deref())?;
    tracing::info!(principal = call.caller.name(), host, "reissuing certificates");

    let mut pending = state.certificates.pending_revocations(state.now().into());
    if let Some(host) = host {
        pending.retain(|revocation| revocation.host == host);
    }
    Ok(response::json(&pending))
}

pub(super) fn pending_revocations(state: &State, call: &Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    Ok(response::json(&state.certificates.pending_revocations(state.now().into())))
}

pub(super) fn challenge(state: &State, call: &Call) -> Reply {
    call.check_router(&state.node)?;
    let host = call.parameter("host").unwrap_or_default();
    let answer = state.certificates.published().answer(&host, call.item());
    Ok(answer.map(str::to_owned).ok_or(StatusCode::NOT_FOUND).into_response())
}

fn check_change(state: &State, call: &Call, new: Option<&AcmeSettings>) -> Result<(), ApiError> {
    if !call.flag("force") {
        state.certificates.check_acme_change(new, state.now().into())?;
    }
    Ok(())
}
