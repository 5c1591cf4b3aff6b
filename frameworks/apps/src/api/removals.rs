//! `/mezzo/v1/remove`.

use mezzo_apps_core::{Change, Source};
use mezzo_apps_model::api::Remove;

use super::{Call, Permissions, Reply, changes, native, volumes};
use crate::leader::State;

pub(super) fn remove(state: &mut State, call: &mut Call) -> Reply {
    let Remove { delete_data, force, dry_run } = serde_json::from_value(call.take_body()?)?;
    call.request.source = Source::Command;
    call.set_force(force);

    // Volumes outlive their group, so an id without an app counts as a group.
    let id = call.id()?;
    if state.core.catalog().app(&id).is_some() {
        call.caller.check_manage(&id)?;
    } else {
        call.caller.check_manage_group(&id)?;
    }

    let plan = changes::plan(state, call, Change::Remove { id, deletes_data: delete_data })?;
    for volume in plan.deleted_volumes() {
        volumes::check_owner(call, volume)?;
    }

    let replaces_deployments = true;
    native::deploy(state, call, plan, Vec::new(), replaces_deployments, dry_run)
}
