//! Rules that involve several apps. The model checks each app on its own.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use mezzo_apps_model::{App, Invalid};

use super::Draft;
use crate::Claim;
use crate::catalog::{RouteVerdict, dns_name};

/// Replaces each service port that is 0 with a free port of `range`.
pub(super) fn assign_service_ports(
    draft: &mut Draft,
    range: &RangeInclusive<u16>,
) -> Result<(), Invalid> {
    let claims = draft.catalog.claims();
    let ports = draft.apps.values().flatten().flat_map(App::ports);
    let requested = BTreeSet::from_iter(ports.map(|port| port.service_port));
    // Labels can turn a service port into a TCP route.
    let catalog = draft.catalog;
    let is_free = |port: &u16| {
        !requested.contains(port)
            && claims.apps_with_port(*port).next().is_none()
            && !catalog.is_claimed(&Claim::Port(*port))
            && !catalog.domains.is_assigned(&Claim::Port(*port))
    };
    let mut free = claims.port_candidates(range).filter(is_free);

    for app in draft.apps.values_mut().flatten() {
        let field = ports_field(app);
        for (index, port) in app.service_ports_mut().enumerate().filter(|(_, port)| **port == 0) {
            *port = free.next().ok_or_else(|| {
                let first = range.start();
                let last = range.end();
                let message = format!(
                    "all service ports from {first} to {last} are in use; name another port"
                );
                Invalid::at(format!("{field}({index})"), message)
            })?;
        }
    }
    Ok(())
}

pub(super) fn check(draft: &Draft) -> Result<(), Invalid> {
    let mut errors = Invalid::default();
    for id in BTreeSet::from_iter(draft.apps.keys().chain(draft.groups.keys())) {
        if draft.app(id).is_some() && draft.group(id).is_some() {
            errors.append(Invalid::at("/id", format!("'{id}' cannot be both an app and a group")));
        }
    }

    // The parser has not seen the definitions that a rollback brings back.
    for app in draft.apps.values().flatten() {
        if let Some(old) = draft.catalog.app(&app.id) {
            errors.include(app.validate_change(old));
        }
    }

    check_service_ports(draft, &mut errors);
    check_dns_names(draft, &mut errors);
    errors.include(check_routes(draft));
    errors.into_result()
}

/// Apps with `requirePorts` are exempt: their ports are host ports, which apps on different agents
/// can share.
fn check_service_ports(draft: &Draft, errors: &mut Invalid) {
    let mut claimed = BTreeMap::new();
    for app in draft.apps.values().flatten().filter(|app| !app.require_ports && !app.is_pod()) {
        for (index, port) in app.ports().map(|port| port.service_port).enumerate() {
            let is_stored = draft.catalog.claims().apps_with_port(port).any(|holder| {
                !draft.apps.contains_key(holder)
                    && draft.app(holder).is_some_and(|app| !app.require_ports)
            });
            if is_stored || *claimed.entry(port).or_insert(&app.id) != &app.id {
                let message = format!(
                    "another app uses the service port {port} of '{}'; use 0 for any free port",
                    app.id
                );
                errors.append(Invalid::at(format!("{}({index})", ports_field(app)), message));
            } else if let Err(error) = draft.catalog.check_service_port(app, port) {
                let reason = error.describe(draft.may_view_role);
                let message = format!("the service port {port} of '{}' {reason}", app.id);
                errors.append(Invalid::at(format!("{}({index})", ports_field(app)), message));
            }
        }
    }
}

/// Different ids can have the same name in DNS, such as `/web-shop` and `/shop/web`.
fn check_dns_names(draft: &Draft, errors: &mut Invalid) {
    let mut claimed = BTreeSet::new();
    for app in draft.apps.values().flatten() {
        let name = dns_name(app);
        let mut holders = draft.catalog.claims().apps_with_dns_name(&name);
        if holders.any(|holder| !draft.apps.contains_key(holder)) || !claimed.insert(name.clone()) {
            let message = format!("another app has the DNS name '{name}'; rename '{}'", app.id);
            errors.append(Invalid::at("/id", message));
        }
    }
}

/// Refused labels cause only warnings, because Marathon accepts any labels.
fn check_routes(draft: &Draft) -> Result<(), Invalid> {
    let apps = draft.apps.iter().map(|(id, app)| (id, app.as_ref())).collect();
    let mut errors = Invalid::default();
    for RouteVerdict { app, route, index, refusal, .. } in draft.catalog.review_routes(&apps) {
        if let (Some(index), Some(error)) = (index, refusal) {
            let reason = error.describe(draft.may_view_role);
            let message = format!("the route '{route}' of '{}' {reason}", app.id);
            errors.append(Invalid::at(format!("/mezzo/routes({index})"), message));
        }
    }
    errors.into_result()
}

fn ports_field(app: &App) -> &'static str {
    if app.uses_host_network() { "/portDefinitions" } else { "/container/portMappings" }
}
