//! The rules by which apps share hosts, paths and TCP ports.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use mezzo_apps_model::{App, PathId, Route, RouteKey, RouteProtocol, Seconds};

use super::RouteError;

/// The part of a route that has one owner.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Claim {
    Host(String),
    Port(u16),
}

impl Claim {
    pub fn of(route: &Route) -> Claim {
        route.port.map_or_else(|| Claim::Host(route.host.clone()), Claim::Port)
    }
}

/// The settings on which the routes of one claim agree.
#[derive(Default)]
pub(super) struct Agreement {
    /// The first app. Only apps of its group may join, so the users of another group cannot receive
    /// its requests.
    owner: Option<PathId>,
    /// The role and the name of the secret. TLS selects the certificate before the path is known.
    certificate: Option<(String, String)>,
    settings: BTreeMap<RouteKey, (RouteProtocol, Option<Seconds>)>,
}

impl Agreement {
    /// Adds a route, unless it conflicts with the earlier routes.
    pub fn join(&mut self, app: &App, route: &Route) -> Result<(), RouteError> {
        let owner = self.owner.get_or_insert_with(|| app.id.clone());
        if route.port.is_some() && *owner != app.id {
            return Err(RouteError::PortInUse);
        }
        if owner.parent() != app.id.parent() {
            return Err(RouteError::OtherGroup);
        }

        let certificate = route.certificate.clone().map(|name| (app.role.clone(), name));
        if certificate.is_some() && self.certificate.is_some() && certificate != self.certificate {
            return Err(RouteError::OtherCertificate);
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
        Ok(())
    }
}
