//! `/mezzo/v1/certificates`, and the check of the certificates that a change names.
//!
//! As in `secrets`, a handler fails with [`ApiError::CertificatesNeeded`] before it changes
//! anything, and runs again with the [`Loaded`] secrets.

use std::collections::{BTreeMap, BTreeSet};

use axum::response::IntoResponse;
use http::StatusCode;
use mezzo_apps_certificates::{OrderObstacle, SecretCopy, SecretId};
use mezzo_apps_core::Plan;
use mezzo_apps_model::{App, Invalid, Route, RouteProtocol};
use mezzo_authorization::Action;
use mezzo_sdk::Master;

use super::{ApiError, Call, Permissions, Reply, breakage, response};
use crate::leader::State;
use crate::tls::{LoadError, load_secret};

/// Maximum number of hosts that the warnings of a plan name.
const WARNINGS_MAX: usize = 10;

/// The secrets that were read for a request.
pub(super) type Loaded = BTreeMap<SecretId, SecretCopy>;

pub(super) async fn load(master: &Master, ids: BTreeSet<SecretId>) -> Result<Loaded, ApiError> {
    let mut loaded = Loaded::new();
    for id in ids {
        let copy = load_secret(master, &id).await.map_err(|error| refusal(&id, error))?;
        loaded.insert(id, copy);
    }
    Ok(loaded)
}

pub(super) fn list(state: &State, call: &Call) -> Reply {
    let mut statuses =
        state.certificates.statuses(state.now().into(), |app| call.caller.may_view(app));
    if call.caller.may_all(Action::ViewApps) {
        statuses.extend(state.certificates.unrevoked_without_route());
    }
    Ok(response::json(&statuses))
}

/// Gives the routes that use a secret its latest version. Adding such a route needs the same
/// permission.
pub(super) fn reload(state: &mut State, call: &mut Call) -> Reply {
    let role = call.parameter("role").unwrap_or_else(|| state.settings.default_role.clone());
    call.caller.check(Action::RegisterFrameworks, Some(&role))?;

    let id = SecretId::new(&role, &call.parameter("secret").unwrap_or_default());
    let hosts = Vec::from_iter(
        state.certificates.routes_with_secrets().map(|(_, host, id)| (host, id.clone())),
    );
    if hosts.iter().all(|(_, used)| *used != id) {
        return Err(ApiError::UnusedCertificate);
    }

    let ids = BTreeSet::from([id]);
    check_room(state, &ids)?;
    check_secrets(call, ids, &hosts)?;
    let breakages = breakage::of_plan(state, &Plan::default(), &call.certificates);
    call.check_harms(&Vec::from_iter(breakages.iter().map(breakage::Breakage::harm)))?;

    if !call.flag("dryRun") {
        accept(state, call);
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Checks the secrets that a plan adds to routes, and warns about hosts that will have no
/// certificate. The caller must be authorized for the plan.
///
/// A plan that `restores` earlier definitions prefers the accepted copy of a secret, because the
/// latest version may never have worked.
pub(super) fn check_plan(
    state: &State,
    call: &Call,
    plan: &mut Plan,
    restores: bool,
) -> Result<(), ApiError> {
    let now = state.now().into();
    let mut added = BTreeSet::new();
    let mut to_load = BTreeSet::new();
    let mut hosts = Vec::new();
    let mut without_secret = BTreeSet::new();
    for transition in plan.apps.values() {
        let Some(app) = &transition.new else { continue };
        let before = transition.old.as_deref().map(secrets_of).unwrap_or_default();
        let after = secrets_of(app);

        // A running deployment can always be undone.
        if !plan.is_rollback() {
            for (host, id) in after.difference(&before) {
                added.insert(id.clone());
                if !(restores && state.certificates.has_valid_copy(id, host, now)) {
                    to_load.insert(id.clone());
                }
            }
        }

        hosts.extend(after);
        let routes = app.mezzo.routes.iter().filter(|route| route.protocol.uses_tls());
        without_secret.extend(routes.map(|route| &route.host));
    }

    if !without_secret.is_empty() {
        let others = state
            .certificates
            .routes_with_secrets()
            .filter(|(app, ..)| !plan.apps.contains_key(app));
        hosts.extend(others.map(|(_, host, id)| (host, id.clone())));
    }
    check_room(state, &added)?;
    check_secrets(call, to_load, &hosts)?;

    let breakages = breakage::of_plan(state, plan, &call.certificates);
    if plan.is_native && !plan.is_rollback() {
        plan.harms.extend(breakages.iter().map(breakage::Breakage::harm));
    } else {
        plan.warnings.extend(breakages.iter().take(WARNINGS_MAX).map(ToString::to_string));
    }

    for (host, _) in hosts {
        without_secret.remove(host);
    }
    if !restores && !plan.is_rollback() {
        check_requested_routes(state, plan, &without_secret)?;
    }
    let warnings = without_secret.into_iter().filter_map(|host| {
        Some(format!("{host} can get no certificate: {}", state.certificates.obstacle(host)?))
    });
    plan.warnings.extend(warnings.take(WARNINGS_MAX));
    Ok(())
}

/// Refuses a new HTTPS route from `mezzo app apply --route` whose host can get no certificate. A
/// route in a definition gets only a warning, because it may have been written for another cluster.
fn check_requested_routes(
    state: &State,
    plan: &Plan,
    without_secret: &BTreeSet<&String>,
) -> Result<(), Invalid> {
    for (id, transition) in &plan.apps {
        let Some(app) = &transition.new else { continue };
        let known = state.core.catalog().routes(id);
        let is_new = |route: &Route| {
            !known.iter().any(|old| old.host == route.host && old.protocol == route.protocol)
        };

        for route in app.mezzo.routes.iter().filter(|route| route.remembered && is_new(route)) {
            if route.protocol == RouteProtocol::Https
                && without_secret.contains(&route.host)
                && let Some(obstacle) = state.certificates.obstacle(&route.host)
            {
                let rule =
                    format!("the route '{route}' of '{id}' can get no certificate: {obstacle}");
                return Err(Invalid::at("/mezzo/routes", rule));
            }
        }
    }
    Ok(())
}

/// Stores the secrets that this attempt of the request has checked.
pub(super) fn accept(state: &mut State, call: &Call) {
    for (id, copy) in &call.certificates {
        state.certificates.accept(id.clone(), copy.clone());
    }
}

pub(super) fn check_storage(state: &State) -> Result<(), ApiError> {
    match state.certificates.suspension() {
        Some(reason) => Err(OrderObstacle::Storage(reason.to_owned()).into()),
        None => Ok(()),
    }
}

fn check_room(state: &State, ids: &BTreeSet<SecretId>) -> Result<(), ApiError> {
    let Some(first) = ids.first() else { return Ok(()) };
    check_storage(state)?;
    state.certificates.check_room(ids).map_err(|error| refusal(first, error.into()))
}

/// Checks that exactly the secrets `ids` are loaded, and that each secret covers all of its
/// `hosts`.
fn check_secrets(
    call: &Call,
    ids: BTreeSet<SecretId>,
    hosts: &[(&String, SecretId)],
) -> Result<(), ApiError> {
    if !call.certificates.keys().eq(&ids) {
        return Err(ApiError::CertificatesNeeded(ids));
    }

    for (host, id) in hosts {
        if let Some(copy) = call.certificates.get(id) {
            copy.check_host(host).map_err(|error| refusal(id, error.into()))?;
        }
    }
    Ok(())
}

fn secrets_of(app: &App) -> BTreeSet<(&String, SecretId)> {
    let routes = app.mezzo.routes.iter();
    let named =
        routes.filter_map(|Route { host, certificate, .. }| Some((host, certificate.as_ref()?)));
    named.map(|(host, reference)| (host, SecretId::new(&app.role, reference))).collect()
}

fn refusal(id: &SecretId, cause: LoadError) -> ApiError {
    ApiError::Certificate { secret: id.reference.clone(), cause: Box::new(cause) }
}
