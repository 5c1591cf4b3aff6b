//! The path of every change to definitions: parse, plan, authorize, pin the images and secrets,
//! deploy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_access::Caller;
use mezzo_apps_core::{Change, Error, Plan, RunningDeployment};
use mezzo_apps_model::{App, Invalid, Parser, PathId, Stored};
use mezzo_authorization::{Action, Object};
use mezzo_telemetry::chain;

use super::{ApiError, Call, Permissions, breakage, certificates, secrets, unkept_volumes};
use crate::leader::State;
use crate::view::Notification;

/// Maximum number of apps that the log names for a deployment, which may have thousands.
const LOGGED_APPS_MAX: usize = 10;

/// The obstacles that a change overrides.
#[derive(Clone, Copy)]
pub(super) struct Force {
    /// True if the change replaces the running deployments of its apps. Some requests imply this.
    pub replaces_deployments: bool,
    /// True if a change from `/v2` may break an HTTPS site. Only the caller can allow this.
    pub breaks_sites: bool,
}

impl Force {
    /// Returns the meaning of the parameter `force`.
    pub fn requested(force: bool) -> Force {
        Force { replaces_deployments: force, breaks_sites: force }
    }
}

/// The stored apps that a caller may change. Hiding the other apps keeps their fields out of
/// validation errors.
struct Managed<'a>(&'a State, &'a Caller);

impl Stored for Managed<'_> {
    fn app(&self, id: &PathId) -> Option<&App> {
        if self.1.check_manage(id).is_ok() { self.0.core.app(id) } else { None }
    }

    fn autoscaled_count(&self, id: &PathId) -> Option<u32> {
        self.0.core.autoscaled_count(id)
    }

    fn enforces_role(&self, group: &PathId) -> Option<bool> {
        self.0.core.enforces_role(group)
    }
}

pub(super) fn parse<T>(state: &State, call: &Call, read: impl FnOnce(&Parser<'_>) -> T) -> T {
    read(&Parser::new(&state.settings, &Managed(state, &call.caller)))
}

/// Returns the plan of a change, if the caller may carry it out.
pub(super) fn plan(state: &State, call: &Call, change: Change) -> Result<Plan, ApiError> {
    plan_with_secrets(state, call, change, &BTreeSet::new())
}

/// Like [`plan`], but treats the secrets in `pending` as stored. With such secrets, the plan must
/// not be started.
pub(super) fn plan_with_secrets(
    state: &State,
    call: &Call,
    change: Change,
    pending: &BTreeSet<String>,
) -> Result<Plan, ApiError> {
    let caller = &call.caller;

    // The plan omits unchanged apps, so a caller could otherwise test guesses about a foreign
    // definition.
    if let Change::Define(definitions) = &change {
        for group in &definitions.groups {
            caller.check_manage_group(&group.id)?;
        }
        for id in definitions.apps.iter().map(|app| &app.id).chain(&definitions.removed) {
            caller.check_manage(id)?;
        }
    }

    let restores = match &change {
        // Only stored definitions have versions.
        Change::Define(definitions) => {
            definitions.apps.iter().all(|app| app.version_info.is_some())
        }
        other => matches!(
            other,
            Change::RollBackApp(..) | Change::RollBackProject { .. } | Change::RevertGroup(..)
        ),
    };
    let mut plan = state
        .core
        .plan_for(state.now(), change, &call.request, &|role| caller.may_view_owner(role))?;

    // The missing parents of a new app need no permission.
    for (id, _) in plan.groups.iter().filter(|(_, group)| group.old.is_some()) {
        caller.check_manage_group(id)?;
    }
    for id in plan.named() {
        caller.check_manage(id)?;
    }
    for (id, transition) in &plan.apps {
        caller.check_manage(id)?;
        if let Some(app) = &transition.new {
            check_run(state, call, app).map_err(|error| name_root_setting(call, app, error))?;
            check_volumes(state, call, transition.old.as_deref(), app)?;
        }
    }

    if !restores {
        for gang in plan.changed_gangs() {
            try_gang(state, call, gang)?;
        }
    }

    plan.check_images()?;
    if !plan.image_query.is_empty() {
        return Err(ApiError::ImagesNeeded(plan.image_query));
    }
    secrets::pin(call, &mut plan, pending)?;
    certificates::check_plan(state, call, &mut plan, restores)?;
    unkept_volumes::add_harms(state, call, &mut plan)?;
    Ok(plan)
}

/// Refuses a plan whose new instances could not start on the current agents.
pub(super) fn try_out(
    state: &State,
    call: &Call,
    plan: &mut Plan,
    accepts_wait: bool,
) -> Result<(), ApiError> {
    if !state.core.needs_trial(plan) {
        return Ok(());
    }

    match call.listing.as_ref().ok_or(ApiError::ListingNeeded)? {
        Ok(listing) => {
            let may_view = |role: &str| call.caller.may(Action::GetQuotas, Some(role));
            state.core.try_out(plan, listing, accepts_wait, &may_view)?;
        }
        // A release may be the remedy for an overloaded cluster.
        Err(error) => {
            plan.warnings
                .push(format!("could not check that the apps can start: {}", chain(error)));
        }
    }
    Ok(())
}

/// Refuses a gang that could not start even on the empty cluster.
pub(super) fn try_gang(state: &State, call: &Call, app: &App) -> Result<(), ApiError> {
    if app.gang().is_none() {
        return Ok(());
    }

    // Without the master's answer, the gang waits, and a later trial explains why.
    if let Ok(listing) = call.listing.as_ref().ok_or(ApiError::ListingNeeded)? {
        let may_view = |role: &str| call.caller.may(Action::GetQuotas, Some(role));
        state.core.try_gang(app, listing, &may_view)?;
    }
    Ok(())
}

/// Turns a denial into an error of the setting that needs root's permission, if the request expects
/// errors for single apps.
fn name_root_setting(call: &Call, app: &App, error: ApiError) -> ApiError {
    let may_be_root =
        call.caller.check_on(Action::RunTasks, Object::new("root", &app.role)).is_ok();
    let parameter = match app.container_request() {
        _ if may_be_root || !call.request.must_start => return error,
        Ok(request) if request.privileged => "privileged",
        Ok(request) if request.host_pid_namespace => "pid",
        Ok(request) if request.host_ipc_namespace => "ipc",
        Ok(request) if request.is_root_equivalent() => "ulimit",
        _ => return error,
    };

    let mut invalid = Invalid::default();
    invalid.add_for_app(
        &app.id,
        &format!("/container/docker/parameters({parameter})"),
        "needs the permission to run tasks as root of the machine; remove the setting, or ask an \
         administrator to apply the file",
    );
    invalid.into()
}

/// A project's volumes have the data of all its apps, so the permission for one app does not allow
/// new access to them.
fn check_volumes(state: &State, call: &Call, old: Option<&App>, new: &App) -> Result<(), ApiError> {
    let known = old.map_or(&[][..], App::mounts);
    let added = Vec::from_iter(
        new.mounts().iter().filter(|mount| !known.iter().any(|old| old.has_access_of(mount))),
    );

    if added.iter().any(|mount| !mount.is_anonymous_in(&new.id)) {
        call.caller.check_manage_group(&new.volume_project())?;
    }
    if !added.is_empty() || old.is_some_and(|old| grows_volume(old, new)) {
        check_resize(state, call, &new.role)?;
    }
    Ok(())
}

fn grows_volume(old: &App, new: &App) -> bool {
    let old_volumes = BTreeMap::from_iter(old.persistent_volumes());
    new.persistent_volumes()
        .any(|(name, volume)| old_volumes.get(name).is_some_and(|old| old.size < volume.size))
}

/// Checks the scheduler's permission too, because the master would refuse only after the instance
/// has stopped.
fn check_resize(state: &State, call: &Call, role: &str) -> Result<(), ApiError> {
    call.caller.check(Action::ResizeVolumes, Some(role))?;
    if let Some(scheduler) = scheduler(state) {
        scheduler.check(Action::ResizeVolumes, Some(role))?;
    }
    Ok(())
}

/// Returns the scheduler as a caller of the master, if it has a principal.
fn scheduler(state: &State) -> Option<Caller> {
    let replica = &state.node.replica;
    Some(Caller::new(Some(replica.principal.clone()?), replica.acls.snapshot()))
}

/// Checks that the caller may run `app`, and that the master will let the scheduler run it.
pub(super) fn check_run(state: &State, call: &Call, app: &App) -> Result<(), ApiError> {
    call.caller.check_services(app)?;
    // A stored app may be too large to translate. It can be scaled down, but never starts.
    if app.check_expansion().is_err() {
        return Ok(call.caller.check(Action::RegisterFrameworks, Some(&app.role))?);
    }
    let node = &state.node;
    call.caller.check_run(app, &node.flags.mesos_user)?;
    if let Some(scheduler) = scheduler(state) {
        scheduler.check_run(app, &node.flags.mesos_user)?;
    }
    Ok(())
}

/// Like [`check_run`], for the steps of backups, restores and moves in `role`.
pub(super) fn check_steps(state: &State, call: &Call, role: &str) -> Result<(), ApiError> {
    call.caller.check_steps(role)?;
    if let Some(scheduler) = scheduler(state) {
        scheduler.check_steps(role)?;
    }
    Ok(())
}

/// Plans and starts a deployment, with the request's parameter `force`.
pub(super) fn deploy(
    state: &mut State,
    call: &Call,
    change: Change,
) -> Result<Arc<Plan>, ApiError> {
    let plan = plan(state, call, change)?;
    start(state, call, plan, Force::requested(call.flag("force")))
}

/// Starts the deployment of a [`plan`].
pub(super) fn start(
    state: &mut State,
    call: &Call,
    plan: Plan,
    force: Force,
) -> Result<Arc<Plan>, ApiError> {
    if !force.breaks_sites && !plan.is_native {
        breakage::check(state, &plan, &call.certificates)?;
    }
    if force.replaces_deployments || plan.is_rollback() || plan.is_native {
        // The deployments that end may include the apps of other tenants.
        let displaced = plan.apps.keys().filter(|id| plan.displaces(id));
        let cancelled =
            displaced.filter_map(|id| state.core.deployment_of(id)).map(RunningDeployment::plan);
        let cancelled = BTreeMap::from_iter(cancelled.map(|plan| (plan.id, plan)));
        for id in cancelled.values().flat_map(|plan| plan.apps.keys()) {
            call.caller.check_manage(id)?;
        }
    }

    let group_id = enclosing_group(&plan);
    let version = plan.version;
    match state.core.deploy(state.now(), plan, force.replaces_deployments) {
        Ok(plan) => {
            certificates::accept(state, call);
            state.changed_apps.extend(plan.apps.keys().chain(plan.pruned()).cloned());

            let apps = plan.apps.keys().take(LOGGED_APPS_MAX).map(PathId::as_str);
            tracing::info!(
                id = %plan.id,
                principal = call.caller.name(),
                apps = ?Vec::from_iter(apps),
                "deployment started"
            );
            state.events.push(Notification::GroupChanged { group_id, version });
            Ok(plan)
        }
        // The client repeats the request with the user's answer, or at its turn.
        Err(error @ (Error::Unconfirmed(_) | Error::Releasing { .. })) => Err(error.into()),
        Err(error) => {
            let reason = error.to_string();
            state.events.push(Notification::GroupChangeFailed { group_id, version, reason });
            Err(error.into())
        }
    }
}

/// Returns the innermost group that contains all apps of a plan.
fn enclosing_group(plan: &Plan) -> PathId {
    let mut candidates = plan.apps.keys().take(1).flat_map(PathId::ancestors);
    candidates.find(|group| plan.apps.keys().all(|id| id.is_within(group))).unwrap_or_default()
}
