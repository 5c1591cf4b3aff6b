//! `/mezzo/v1/masters-backup`: the age of the backup of the masters' state.

use axum::response::IntoResponse;
use http::StatusCode;
use mezzo_apps_model::masters_backup::MastersBackup;
use mezzo_authorization::Action;

use super::{Call, Reply, response};
use crate::leader::State;

/// Needs the same permission as the journal's entries about the cluster.
pub(super) fn show(state: &State, call: &Call) -> Reply {
    call.caller.check_all(Action::ViewApps)?;
    Ok(response::json(&state.masters_backup.get()))
}

/// Needs the permission to take such a backup.
pub(super) fn report(state: &mut State, call: &mut Call) -> Reply {
    call.caller.check(Action::ManageMasters, None)?;

    let attempt = serde_json::from_value(call.take_body()?)?;
    let backup = MastersBackup::after(state.masters_backup.get(), attempt, state.now().into());
    state.masters_backup.set(Some(backup));
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) fn forget(state: &mut State, call: &mut Call) -> Reply {
    call.caller.check(Action::ManageMasters, None)?;
    state.masters_backup.set(None);
    Ok(StatusCode::NO_CONTENT.into_response())
}
