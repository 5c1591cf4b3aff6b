//! Backup storages, and the operations that back up, restore, move, import and export volumes.
//!
//! The role is the boundary: each task of a role can get the secrets of the role's storage, and
//! thus read and change all its snapshots. Every operation therefore needs the permission to run
//! its steps in the role, and an operation on volumes also the permission to manage their apps.
//!
//! - Each operation and its cancellation need `run_tasks` for a container with an image,
//!   `register_frameworks`, `reserve_resources` and `create_volumes`.
//! - Listing snapshots also needs `access_sandboxes`, and deleting them `manage_apps` for their
//!   owner.
//! - An import, an export and a move without a storage also need the permissions of `mezzo exec`.
//! - The storage needs `manage_secrets`, and the ages of backups need `view_apps`.

use axum::response::IntoResponse;
use http::StatusCode;
use mezzo_apps_core::{Command, Error, OperationError, OperationRequest};
use mezzo_apps_model::backup::{
    BackupOverview, ChooseBackup, DataSet, ForgetBackups, InspectBackups, Operation, RoleStorage,
    SetBackups, SetReport, StartBackup, StartMove, StartRestore, StartTransfer, StorageLocation,
};
use mezzo_apps_model::{Invalid, PathId};
use mezzo_authorization::Action;
use mezzo_harms::{Harm, HarmKind};
use mezzo_health::backups::{State as BackupState, remedy};

use super::{ApiError, Call, Permissions, Reply, changes, response};
use crate::leader::State;

pub(super) fn show_storage(state: &State, call: &Call) -> Reply {
    Ok(response::json(&state.core.backup_storage(&storage_role(state, call)?)))
}

pub(super) fn set_storage(state: &mut State, call: &mut Call) -> Reply {
    let storage: RoleStorage = serde_json::from_value(call.take_body()?)?;
    call.caller.check(Action::ManageSecrets, Some(&storage.role))?;
    changes::check_steps(state, call, &storage.role)?;
    start(state, call, OperationRequest::SetStorage(storage))
}

pub(super) fn remove_storage(state: &mut State, call: &mut Call) -> Reply {
    let role = storage_role(state, call)?;
    call.execute(state, Command::RemoveBackupStorage(role))?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Returns the role in the query, if the caller may manage the secrets of its storage.
fn storage_role(state: &State, call: &Call) -> Result<String, ApiError> {
    let role = call.parameter("role").unwrap_or_else(|| state.settings.default_role.clone());
    call.caller.check(Action::ManageSecrets, Some(&role))?;
    Ok(role)
}

pub(super) fn inspect(state: &mut State, call: &mut Call) -> Reply {
    let request: InspectBackups = serde_json::from_value(call.take_body()?)?;
    changes::check_steps(state, call, &request.role)?;
    start(state, call, OperationRequest::Inspect(request))
}

/// The answer tells only about the volumes of the role, whose snapshots the caller can list.
pub(super) fn choose(state: &mut State, call: &mut Call) -> Reply {
    let agents = super::volumes::listing(call)?;
    let request: ChooseBackup = serde_json::from_value(call.take_body()?)?;
    changes::check_steps(state, call, &request.role)?;
    Ok(response::json(&state.core.choose_backup(&request, &agents)?))
}

pub(super) fn forget(state: &mut State, call: &mut Call) -> Reply {
    let request: ForgetBackups = serde_json::from_value(call.take_body()?)?;
    changes::check_steps(state, call, &request.role)?;

    let owner = request.repository.owner().and_then(|owner| owner.parse::<PathId>().ok());
    let owner = owner.ok_or_else(|| Invalid::at("/repository", "must name a project or app"))?;
    check_manage_name(state, call, &owner)?;

    let harms = request.ids.iter().map(|id| {
        let message = format!("the snapshot {id} of {owner} is deleted");
        Harm::new(HarmKind::DataLoss, &owner, message).implied_by_force()
    });
    call.check_harms(&Vec::from_iter(harms))?;
    start(state, call, OperationRequest::Forget(request))
}

pub(super) fn list(state: &State, call: &Call) -> Reply {
    Ok(response::json(&visible_sets(state, call)?))
}

pub(super) fn overview(state: &State, call: &Call) -> Reply {
    let storages = (state.core.backup_storages())
        .filter(|storage| call.caller.may(Action::ManageSecrets, Some(&storage.role)));
    let sets = visible_sets(state, call)?.into_iter().map(|backups| {
        let needs_remedy = BackupState::of(&backups) != BackupState::Good;
        SetReport { remedy: needs_remedy.then(|| remedy(&backups)), backups }
    });
    let unmanaged = (call.visible_apps(state)?.into_iter())
        .filter(|app| mezzo_health::backups::has_unmanaged_data(app));

    Ok(response::json(&BackupOverview {
        storages: storages.map(StorageLocation::from).collect(),
        sets: sets.collect(),
        unmanaged_data: unmanaged.map(|app| app.id.clone()).collect(),
    }))
}

fn visible_sets(state: &State, call: &Call) -> Result<Vec<SetBackups>, ApiError> {
    let sets = state.core.set_backups(state.now(), &call.id()?).into_iter();
    let visible = sets.filter_map(|mut backups| {
        let running = backups.operation.take();
        backups.operation = running.and_then(|operation| visible_part(call, operation));
        hide_foreign_apps(call, &mut backups.set).then_some(backups)
    });
    Ok(visible.collect())
}

pub(super) fn back_up(state: &mut State, call: &mut Call) -> Reply {
    let id = managed_name(state, call)?;
    let request: Option<StartBackup> = serde_json::from_value(call.take_optional_body()?)?;
    start(state, call, OperationRequest::BackUp(id, request.unwrap_or_default()))
}

pub(super) fn restore(state: &mut State, call: &mut Call) -> Reply {
    let id = managed_name(state, call)?;
    let mut request: StartRestore = serde_json::from_value(call.take_body()?)?;

    // A new volume gets a role that a new app of the project could get.
    let member = id.join("app").map_err(|error| Invalid::at("/id", error))?;
    let existing = state.core.catalog().app(&id).or(state.core.catalog().apps(&id).next());
    let role = changes::parse(state, call, |parser| {
        parser.role(&member, request.role.as_deref(), existing.map(|app| &**app))
    })?;
    request.role = Some(role);

    start(state, call, OperationRequest::Restore(id, request))
}

pub(super) fn move_sets(state: &mut State, call: &mut Call) -> Reply {
    let id = managed_name(state, call)?;
    let request: Option<StartMove> = serde_json::from_value(call.take_optional_body()?)?;
    start(state, call, OperationRequest::Move(id, request.unwrap_or_default()))
}

pub(super) fn transfer(state: &mut State, call: &mut Call) -> Reply {
    let project = call.id()?;
    call.caller.check_manage_group(&project)?;
    let mut request: StartTransfer = serde_json::from_value(call.take_body()?)?;

    // A new volume gets the role that a new app of the project would get.
    let member = project.join("app").map_err(|error| Invalid::at("/id", error))?;
    let role = request.role.as_deref();
    request.role = Some(changes::parse(state, call, |parser| parser.role(&member, role, None))?);

    start(state, call, OperationRequest::Transfer(project, request))
}

/// The path of every operation: plan, authorize each set, start.
fn start(state: &mut State, call: &Call, request: OperationRequest) -> Reply {
    let plan = state.core.plan_operations(request)?;
    for set in plan.sets() {
        check_manage_set(state, call, set)?;
    }
    if call.flag("dryRun") {
        return Ok(response::array(plan.sets()));
    }

    super::unkept_volumes::check_stops(state, call, plan.stopped_apps())?;
    let started = state.core.start_operations(state.now(), plan, call.caller.name());
    state.changed_apps.extend(started.iter().flat_map(|operation| operation.set.apps.clone()));
    Ok(response::json(&started))
}

pub(super) fn operations(state: &State, call: &Call) -> Reply {
    let operations = state.core.operations(&call.id()?).into_iter();
    Ok(response::array(operations.filter_map(|operation| visible_part(call, operation))))
}

pub(super) fn operation(state: &State, call: &Call) -> Reply {
    let visible = visible_part(call, find(state, call)?);
    Ok(response::json(&visible.ok_or_else(|| unknown(call))?))
}

pub(super) fn cancel(state: &mut State, call: &mut Call) -> Reply {
    command(state, call, Command::CancelOperation)
}

pub(super) fn continue_copy(state: &mut State, call: &Call) -> Reply {
    command(state, call, Command::ContinueCopy)
}

pub(super) fn confirm_copy(state: &mut State, call: &mut Call) -> Reply {
    command(state, call, Command::ConfirmCopy)
}

/// The body is the cause, as a JSON string.
pub(super) fn fail_copy(state: &mut State, call: &mut Call) -> Reply {
    let cause = serde_json::from_value(call.take_body()?)?;
    command(state, call, |id| Command::FailCopy { id, cause })
}

/// Applies a command to the operation in the path, and answers with the operation's new state.
fn command(state: &mut State, call: &Call, command: impl FnOnce(String) -> Command) -> Reply {
    let Operation { id, set, .. } = find(state, call)?;
    check_manage_set(state, call, &set)?;

    call.execute(state, command(id))?;
    Ok(response::json(&find(state, call)?))
}

fn find(state: &State, call: &Call) -> Result<Operation, Error> {
    state.core.operation(call.item()).ok_or_else(|| unknown(call))
}

fn unknown(call: &Call) -> Error {
    Error::Operation(OperationError::Unknown(call.item().to_owned()))
}

/// Returns the id in the path. Checks it before the plan, whose refusals describe the volumes.
fn managed_name(state: &State, call: &Call) -> Result<PathId, ApiError> {
    let id = call.id()?;
    check_manage_name(state, call, &id)?;
    Ok(id)
}

/// Treats an id without an app as a group, because volumes and snapshots outlive their group.
fn check_manage_name(state: &State, call: &Call, id: &PathId) -> Result<(), ApiError> {
    if state.core.catalog().app(id).is_some() {
        Ok(call.caller.check_manage(id)?)
    } else {
        Ok(call.caller.check_manage_group(id)?)
    }
}

fn check_manage_set(state: &State, call: &Call, set: &DataSet) -> Result<(), ApiError> {
    if set.of_project && !set.volumes.is_empty() {
        call.caller.check_manage_group(&set.owner)?;
    }
    for app in &set.apps {
        call.caller.check_manage(app)?;
    }
    changes::check_steps(state, call, &set.role)
}

/// An operation without volumes is visible to the callers that could have started it.
fn visible_part(call: &Call, mut operation: Operation) -> Option<Operation> {
    let is_visible = if operation.set.volumes.is_empty() {
        call.caller.check_steps(&operation.set.role).is_ok()
    } else {
        hide_foreign_apps(call, &mut operation.set)
    };
    is_visible.then_some(operation)
}

/// Removes the apps that the caller may not view. Returns whether the caller may see the set.
fn hide_foreign_apps(call: &Call, set: &mut DataSet) -> bool {
    set.apps.retain(|app| call.caller.may_view(app));
    !set.apps.is_empty() || (set.of_project && call.caller.may_view_group(&set.owner))
}
