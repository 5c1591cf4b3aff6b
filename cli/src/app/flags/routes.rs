//! `--route`, and the settings of routes.

use std::time::Duration;

use mezzo_apps_model::{Route, RouteProtocol, Seconds};
use mezzo_types::parse_seconds;

use super::Draft;
use crate::output::failure::warn;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Routes")]
pub(super) struct RouteFlags {
    /// Address that the routers forward to the app's first port: HOST, https://HOST/PATH,
    /// grpc://HOST, tls://HOST or tcp://:PORT; may be repeated. Append ?portIndex=1 for the second
    /// port.
    #[arg(long, value_name = "URL")]
    route: Vec<Route>,

    /// Secret with the certificate chain and the key in PEM, for the https and grpc routes
    /// [default: from ACME]
    #[arg(long, value_name = "SECRET")]
    certificate: Option<String>,

    /// Get the certificates from ACME again, instead of from a secret.
    #[arg(long, conflicts_with = "certificate")]
    no_certificate: bool,

    /// Time that the app has to begin a response; 0 for the router's default [default: 60s; no
    /// limit for gRPC]
    #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
    route_timeout: Option<Duration>,
}

impl RouteFlags {
    /// Returns the positions of the ports that `--route` leads to.
    pub(super) fn port_indexes(&self) -> Vec<usize> {
        self.route.iter().map(|route| route.port_index).collect()
    }

    pub(super) fn write(&self, draft: &mut Draft) {
        let has_settings =
            self.certificate.is_some() || self.no_certificate || self.route_timeout.is_some();
        if self.route.is_empty() && !has_settings {
            return;
        }

        let routes = self.apply(draft.routes().to_vec());
        if routes.is_empty() {
            warn("the certificate and the timeout have no effect, because the app has no --route");
        }
        draft.changes.mezzo.routes = routes;
    }

    fn apply(&self, stored: Vec<Route>) -> Vec<Route> {
        let mut routes = if self.route.is_empty() {
            stored
        } else {
            self.route.iter().map(|route| with_settings_of(&stored, route)).collect()
        };

        if self.certificate.is_some() || self.no_certificate {
            for route in fitting(&mut routes, RouteProtocol::uses_tls) {
                route.certificate.clone_from(&self.certificate);
            }
        }

        if let Some(timeout) = self.route_timeout {
            for route in fitting(&mut routes, RouteProtocol::has_requests) {
                route.timeout = (!timeout.is_zero()).then_some(Seconds(timeout));
            }
        }

        routes
    }
}

/// Keeps the certificate of a host and the timeout of a route, because settings without a flag stay
/// as they are.
fn with_settings_of(stored: &[Route], route: &Route) -> Route {
    let mut route = route.clone();
    if let Some(old) = stored.iter().find(|old| old.key() == route.key()) {
        route.timeout = old.timeout;
        route.remembered = old.remembered;
    }
    if route.protocol.uses_tls() {
        let mut of_host = stored.iter().filter(|old| old.host == route.host);
        route.certificate = of_host.find_map(|old| old.certificate.clone());
    }
    route
}

/// Returns the routes that a setting fits. If it fits no route, returns all routes, so that the
/// scheduler refuses it.
fn fitting(
    routes: &mut [Route],
    fits: fn(RouteProtocol) -> bool,
) -> impl Iterator<Item = &mut Route> {
    let fits_any = routes.iter().any(|route| fits(route.protocol));
    routes.iter_mut().filter(move |route| fits(route.protocol) || !fits_any)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        routes: RouteFlags,
    }

    #[test]
    fn updates_change_only_the_named_settings() {
        let mut routes = Vec::new();
        for (line, certificates, timeouts) in [
            ("--route https://a --route tcp://:1 --certificate c --route-timeout 5", 1, 1),
            ("--route https://a --route https://a/x --route https://b", 2, 1),
            ("--route-timeout 0", 2, 0),
            ("--no-certificate --route-timeout 9", 0, 3),
            ("--route plain --certificate c", 1, 0),
        ] {
            routes = Flags::parse_from(format!("app {line}").split(' ')).routes.apply(routes);

            assert_eq!(
                routes.iter().flat_map(|route| &route.certificate).count(),
                certificates,
                "{line}"
            );
            assert_eq!(routes.iter().flat_map(|route| &route.timeout).count(), timeouts, "{line}");
        }
    }
}
