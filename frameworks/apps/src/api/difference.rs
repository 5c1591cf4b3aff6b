//! `/mezzo/v1/difference`. Clients cannot compare versions themselves, because all hidden values
//! look alike.

use std::sync::Arc;

use mezzo_apps_core::Error;
use mezzo_apps_model::{App, AppChange};
use mezzo_free_text::Values;

use super::{ApiError, Call, Permissions, Reply, response};
use crate::leader::State;

pub(super) fn between_versions(state: &State, call: &Call) -> Reply {
    let old = version(state, call, "from")?;
    let new = version(state, call, "to")?;

    let values = call.requested_values();
    if values == Values::Shown {
        call.caller.check_manage(&new.id)?;
    }
    Ok(response::json(&AppChange::between(Some(&old), &new, values).fields))
}

fn version(state: &State, call: &Call, parameter: &str) -> Result<Arc<App>, ApiError> {
    let id = &call.visible_app(state)?.id;
    let version = call.parameter(parameter).unwrap_or_default().parse()?;
    let app = state.core.catalog().app_version(id, version);
    Ok(app.ok_or_else(|| Error::UnknownVersion(id.clone(), version))?)
}
