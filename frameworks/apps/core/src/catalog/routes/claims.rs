//! The rules by which apps share hosts, paths and TCP ports.
//!
//! Apps with the same host and path share the requests, and need the same protocol and timeout. All
//! routes of a host use one certificate. A TCP port belongs to one app. A host with a `tls://`
//! route can have no route with a path, `https://` or `grpc://`.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use mezzo_apps_model::{App, PathId, Route, RouteKey, RouteProtocol, Seconds};

use super::RouteError;

/// The settings on which the routes of one claim agree.
#[derive(Default)]
pub(super) struct Agreement {
    /// The first app, and its role. Only apps of its group may join, so the users of another group
    /// cannot receive its requests.
    owner: Option<(PathId, String)>,
    /// The role and the name of the secret. TLS selects the certificate before the path is known.
    certificate: Option<(String, String)>,
    settings: BTreeMap<RouteKey, (RouteProtocol, Option<Seconds>)>,
    /// True if an app performs the TLS handshakes of the host.
    is_passed: bool,
    /// True if a route has a certificate or a path, for which the routers must end TLS.
    is_inspected: bool,
}

impl Agreement {
    /// Adds a route, unless it conflicts with the earlier routes.
    pub fn join(&mut self, app: &App, route: &Route) -> Result<(), RouteError> {
        let (owner, role) = self.owner.get_or_insert_with(|| (app.id.clone(), app.role.clone()));
        if route.port.is_some() && *owner != app.id {
            return Err(RouteError::PortInUse { role: role.clone() });
        }
        if owner.parent() != app.id.parent() {
            return Err(RouteError::OtherGroup { role: role.clone() });
        }

        let certificate = route.certificate.clone().map(|name| (app.role.clone(), name));
        if certificate.is_some() && self.certificate.is_some() && certificate != self.certificate {
            return Err(RouteError::OtherCertificate);
        }

        let is_passed = self.is_passed || route.protocol == RouteProtocol::Tls;
        let is_inspected = self.is_inspected || route.protocol.uses_tls() || !route.path.is_empty();
        if is_passed && is_inspected {
            return Err(RouteError::Passthrough);
        }

        let settings = (route.protocol, route.timeout);
        match self.settings.entry(route.key()) {
            Entry::Occupied(agreed) if *agreed.get() != settings => {
                return Err(RouteError::OtherSettings);
            }
            entry => entry.or_insert(settings),
        };

        if certificate.is_some() {
            self.certificate = certificate;
        }
        self.is_passed = is_passed;
        self.is_inspected = is_inspected;
        Ok(())
    }
}
