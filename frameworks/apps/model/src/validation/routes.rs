//! Rules for the routes of one app.

use std::collections::BTreeSet;

use mezzo_types::SecretName;

use super::{in_range, port_index};
use crate::route::{PATH_BYTES_MAX, ROUTES_MAX, is_route_path};
use crate::{App, Invalid, Protocol, Route, RouteProtocol, is_host_name};

/// Maximum `timeout` in seconds. A stalled request occupies a connection of the routers, which all
/// apps share.
const TIMEOUT_MAX: f64 = 86_400.0;

pub(super) fn validate(app: &App, errors: &mut Invalid) {
    if app.mezzo.routes.len() > ROUTES_MAX {
        errors.add("/mezzo/routes", format!("may have at most {ROUTES_MAX} entries"));
        return;
    }

    let mut keys = BTreeSet::new();
    errors.each("/mezzo/routes", &app.mezzo.routes, |route, errors| {
        match route.protocol {
            RouteProtocol::Tcp => tcp(route, errors),
            RouteProtocol::Tls => tls(route, errors),
            _ => http(route, errors),
        }

        if let Some(key) = keys.replace(route.key()) {
            let field = if route.port.is_some() { "/port" } else { "/host" };
            errors.add(field, format!("'{key}' is used twice"));
        }

        if let Some(secret) = &route.certificate {
            let rule = "needs a route that begins with https:// or grpc://";
            errors.require(route.protocol.uses_tls(), "/certificate", rule);
            if let Err(error) = secret.parse::<SecretName>() {
                errors.add(
                    "/certificate",
                    format!("must be a name from `mezzo secret set`; {error}"),
                );
            }
        }

        target(app, route.port_index, errors);
    });
}

fn tcp(route: &Route, errors: &mut Invalid) {
    let has_port = route.port.is_some_and(|port| port > 0);
    errors.require(has_port, "/port", "must be the routers' port, from 1 to 65535");
    let rule = "is not supported for a TCP route";
    errors.require(route.host.is_empty(), "/host", rule);
    errors.require(route.path.is_empty(), "/path", rule);
    errors.require(route.timeout.is_none(), "/timeout", rule);
}

fn tls(route: &Route, errors: &mut Invalid) {
    http(route, errors);
    let rule = "is not supported for a TLS route, whose requests the routers cannot read";
    errors.require(route.path.is_empty(), "/path", rule);
    errors.require(route.timeout.is_none(), "/timeout", rule);
}

fn http(route: &Route, errors: &mut Invalid) {
    let Route { host, path, .. } = route;
    errors.require(
        is_host_name(host),
        "/host",
        format_args!("'{host}' must be a host name, without scheme, port, path or wildcard"),
    );
    errors.require(
        is_route_path(path),
        "/path",
        format_args!(
            "'{path:.64}' must be a prefix such as /api/v1, with at most {PATH_BYTES_MAX} letters, \
             digits and '-._~', and without the segments '.' and '..'"
        ),
    );

    let rule = "is only for TCP routes; select the app's port with portIndex";
    errors.require(route.port.is_none(), "/port", rule);
    if let Some(timeout) = route.timeout {
        in_range(errors, "/timeout", timeout.0.as_secs_f64(), 0.001..=TIMEOUT_MAX);
    }
}

fn target(app: &App, index: usize, errors: &mut Invalid) {
    port_index(app, errors, index);
    let Some(port) = app.ports().nth(index) else { return };
    errors.require(port.protocol != Protocol::Udp, "/portIndex", "must refer to a TCP port");
    errors.require(
        port.host_ip.is_none_or(|address| !address.is_loopback()),
        "/portIndex",
        "refers to a port on a loopback address, which routers on other machines cannot reach",
    );
}
