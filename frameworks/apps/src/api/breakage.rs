//! Changes that would break a working HTTPS site as a side effect, now or later.
//!
//! While a host has a valid certificate, these changes need force:
//!
//! - Leaving the host with only `http://` routes, because browsers that have seen HSTS cannot reach
//!   it.
//! - Giving up the host's secret while ACME is off or excludes the host.
//! - Deploying a version of a secret that lacks a host which still waits for ACME.
//!
//! Undoing a running deployment, and removing all routes of a host, need no force.

use std::collections::BTreeSet;

use mezzo_apps_certificates::OrderObstacle;
use mezzo_apps_core::Plan;
use mezzo_apps_model::{Route, RouteProtocol, Timestamp};
use mezzo_harms::{Harm, HarmKind};

use super::ApiError;
use super::certificates::Loaded;
use crate::leader::State;

/// The harm that a change does to a host with a valid certificate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Breakage {
    #[error(
        "https://{host} would stop working, because the host keeps only HTTP routes; deploy a definition with an https:// route instead"
    )]
    Downgrade { host: String },
    #[error(
        "https://{host} would stop working at {expiry}, because no route would name its secret, and {obstacle}"
    )]
    NoRenewal { host: String, expiry: Timestamp, obstacle: OrderObstacle },
    #[error(
        "https://{host} would stop working, because it uses the secret '{secret}' until ACME has issued a certificate, and the latest version lacks this host; add the host to the certificate"
    )]
    Uncovered { host: String, secret: String },
}

impl Breakage {
    pub(super) fn harm(&self) -> Harm {
        let (Self::Downgrade { host }
        | Self::NoRenewal { host, .. }
        | Self::Uncovered { host, .. }) = self;
        Harm::new(HarmKind::Downtime, host, self.to_string()).implied_by_force()
    }
}

/// Refuses a plan from `/v2` that does [harm](of_plan). A running deployment can always be undone.
pub(super) fn check(state: &State, plan: &Plan, loaded: &Loaded) -> Result<(), ApiError> {
    let breakages = if plan.is_rollback() { Vec::new() } else { of_plan(state, plan, loaded) };
    match breakages.into_iter().next() {
        Some(first) => Err(ApiError::Breakage(Box::new(first))),
        None => Ok(()),
    }
}

/// Returns the harm of a plan, which also deploys the `loaded` secrets.
pub(super) fn of_plan(state: &State, plan: &Plan, loaded: &Loaded) -> Vec<Breakage> {
    let catalog = state.core.catalog();
    let mut hosts = BTreeSet::new();
    let mut with_secret = BTreeSet::new();
    for route in plan.apps.keys().flat_map(|id| catalog.routes(id)) {
        if route.protocol.uses_tls() {
            hosts.insert(route.host.as_str());
        }
        if route.certificate.is_some() {
            with_secret.insert(route.host.as_str());
        }
    }
    if !loaded.is_empty() {
        hosts.extend(state.certificates.handovers());
    }

    let mut breakages = Vec::new();
    for (host, routes) in catalog.routes_after(plan, &hosts) {
        let Some(expiry) = valid_until(state, &host) else { continue };
        let has_own_certificate =
            |route: &Route| route.certificate.is_some() || route.protocol == RouteProtocol::Tls;
        if routes.iter().any(has_own_certificate) {
            continue;
        }

        if routes.iter().all(|route| route.protocol.is_http()) {
            breakages.push(Breakage::Downgrade { host });
        } else if let Some(breakage) = uncovered(state, &host, loaded) {
            breakages.push(breakage);
        } else if with_secret.contains(host.as_str())
            && let Some(obstacle) = state.certificates.obstacle(&host)
        {
            breakages.push(Breakage::NoRenewal { host, expiry, obstacle });
        }
    }
    breakages
}

/// Checks the new version of the secret that serves a host whose routes do not name that secret.
fn uncovered(state: &State, host: &str, loaded: &Loaded) -> Option<Breakage> {
    let id = state.certificates.serving_secret(host)?;
    if loaded.get(id)?.check_host(host).is_ok() {
        return None;
    }
    Some(Breakage::Uncovered { host: host.to_owned(), secret: id.name().to_owned() })
}

/// Returns the expiry of a host's certificate, or `None` without a valid certificate.
fn valid_until(state: &State, host: &str) -> Option<Timestamp> {
    let now = state.now().into();
    state.certificates.status(host, now)?.expires.filter(|expiry| *expiry > now)
}
