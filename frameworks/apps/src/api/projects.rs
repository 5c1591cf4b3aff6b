//! The releases of projects.

use mezzo_apps_model::project::{Project, Release};

use super::{Call, Permissions, Reply, response};
use crate::leader::State;

pub(super) fn show(state: &State, call: &Call) -> Reply {
    let id = call.id()?;
    // A project's volumes outlive its group.
    let has_volumes = call.caller.may_view_group(&id)
        && state.core.catalog().app(&id).is_none()
        && state.core.project_volumes(&id).next().is_some();
    if !has_volumes && call.visible_apps(state).is_err() {
        call.visible_app(state)?;
    }

    let Project { id, releases, mut inner, rollback_target } = state.core.project(&id);
    inner.retain(|group| call.caller.may_view_group(group));
    let releases = releases.into_iter().filter_map(|release| visible_part(call, release));
    Ok(response::json(&Project { id, releases: releases.collect(), inner, rollback_target }))
}

/// A caller sees a release only with all its apps. The cause of a failure may quote their values.
fn visible_part(call: &Call, mut release: Release) -> Option<Release> {
    let apps = || release.apps.keys().chain(release.stayed.keys());
    if !apps().all(|id| call.caller.may_view(id)) {
        return None;
    }

    call.caller.values(apps()).apply(&mut release);
    Some(release)
}
