//! The volumes of projects and instances.
//!
//! The list needs `view_apps` for the project or for a user of the volume. Changes need
//! `manage_apps` for the project and those users, and `create_volumes` for the role. No request
//! to `/v2` deletes a project's volume.
//!
//! A new mount needs `manage_apps` for the project, unless it is anonymous, and
//! `reserve_resources`, `create_volumes` and `resize_volumes` for the role.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::response::IntoResponse;
use http::StatusCode;
use mezzo_apps_core::{Command, Listing, VolumeId, VolumeRecord, VolumeRefusal};
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::VolumeState;
use mezzo_authorization::Action;
use mezzo_telemetry::chain;

use super::{ApiError, Call, Permissions, Reply, response};
use crate::leader::State;

pub(super) fn list(state: &State, call: &Call) -> Reply {
    let caller = &call.caller;
    let mut volumes = state.core.volumes(&call.id()?);
    volumes.retain_mut(|volume| {
        volume.users.retain(|user| caller.may_view(user));
        if volume.of_project {
            caller.may_view_group(&volume.app) || !volume.users.is_empty()
        } else {
            caller.may_view(&volume.app)
        }
    });
    Ok(response::array(volumes.into_iter()))
}

pub(super) fn delete_kept(state: &mut State, call: &mut Call) -> Reply {
    let id = call.id()?;
    call.caller.check_manage(&id)?;
    let mut volumes = state.core.volumes(&id);
    volumes.retain(|volume| {
        volume.app == id && !volume.of_project && volume.state == VolumeState::Kept
    });
    call.execute(state, Command::DeleteKeptVolumes(id))?;
    Ok(response::json(&volumes))
}

pub(super) fn delete(state: &mut State, call: &mut Call) -> Reply {
    let ids = requested_volumes(state, call)?.iter().map(|volume| volume.id().clone()).collect();
    call.execute(state, Command::DeleteVolumes(ids))?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) fn keep(state: &mut State, call: &mut Call) -> Reply {
    let mut ids = Vec::new();
    for volume in requested_volumes(state, call)? {
        check_users(state, call, &volume.key().project, &volume.key().name)?;
        ids.push(volume.id().clone());
    }

    let command = Command::KeepVolumes(ids, listing(call)?);
    call.execute(state, command)?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Chooses the persistent volumes of an app whose ids are in the body.
pub(super) fn keep_persistent(state: &mut State, call: &mut Call) -> Reply {
    let app = call.id()?;
    call.caller.check_manage(&app)?;

    let listed = state.core.volumes(&app);
    let ids: Vec<VolumeId> = serde_json::from_value(call.take_body()?)?;
    for id in &ids {
        let volume = listed.iter().find(|own| own.id == id.as_str() && !own.of_project);
        let Some(volume) = volume.filter(|own| own.app == app) else {
            return Err(ApiError::Core(VolumeRefusal::Unknown(id.clone()).into()));
        };
        call.caller.check(Action::CreateVolumes, Some(&volume.role))?;
    }

    let command = Command::KeepVolumes(ids, listing(call)?);
    call.execute(state, command)?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) fn listing(call: &Call) -> Result<Arc<Listing>, ApiError> {
    match call.listing.as_ref().ok_or(ApiError::ListingNeeded)? {
        Ok(listing) => Ok(listing.clone()),
        Err(error) => Err(ApiError::NoListing(chain(error).to_string())),
    }
}

/// Returns the volumes whose ids are in the body, if the caller owns them all.
fn requested_volumes<'a>(
    state: &'a State,
    call: &mut Call,
) -> Result<Vec<&'a VolumeRecord>, ApiError> {
    let group = managed_group(call)?;
    let mut unknown: BTreeSet<VolumeId> = serde_json::from_value(call.take_body()?)?;

    let mut volumes = Vec::new();
    for volume in state.core.project_volumes(&group) {
        if unknown.remove(volume.id()) {
            check_owner(call, volume)?;
            volumes.push(volume);
        }
    }

    match unknown.pop_first() {
        Some(id) => Err(ApiError::Core(VolumeRefusal::Unknown(id).into())),
        None => Ok(volumes),
    }
}

fn managed_group(call: &Call) -> Result<PathId, ApiError> {
    let group = call.id()?;
    call.caller.check_manage_group(&group)?;
    Ok(group)
}

/// Checks that the caller manages the volume's project, and may have volumes in its role.
pub(super) fn check_owner(call: &Call, volume: &VolumeRecord) -> Result<(), ApiError> {
    call.caller.check_manage_group(&volume.key().project)?;
    Ok(call.caller.check(Action::CreateVolumes, Some(volume.role()))?)
}

/// Checks that the caller manages the apps that mount a name.
fn check_users(state: &State, call: &Call, project: &PathId, name: &str) -> Result<(), ApiError> {
    for app in state.core.catalog().apps(project) {
        if app.volume_project() == *project && app.mounts().iter().any(|mount| mount.name == name) {
            call.caller.check_manage(&app.id)?;
        }
    }
    Ok(())
}
