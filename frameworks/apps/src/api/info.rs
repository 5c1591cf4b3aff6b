//! `/v2/info`, `/v2/leader` and `/v2/plugins`.

use mezzo_authorization::Action;

use super::{ApiError, Call, Reply, response};
use crate::json::EmptyList;
use crate::leader::State;
use crate::view::{Envelope, Info};

pub(super) fn info(state: &State, call: &Call) -> Reply {
    let may_view_flags = call.caller.may(Action::ViewFlags, None);
    Ok(response::json(&Info::new(state, may_view_flags)))
}

/// Needs no permission, because every response names the leader in a header.
pub(super) fn leader(state: &State, _: &Call) -> Reply {
    Ok(response::json(&Envelope::Leader(state.node.replica.address())))
}

pub(super) fn abdicate(state: &mut State, call: &mut Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    if call.parameter("backup").or(call.parameter("restore")).is_some() {
        return Err(ApiError::Backup);
    }
    state.abdicates = true;
    Ok(response::json(&Envelope::Message("Leadership abdicated")))
}

pub(super) fn plugins(_: &State, _: &Call) -> Reply {
    Ok(response::json(&Envelope::Plugins(EmptyList::default())))
}
