//! Routes that switch from HTTP to HTTPS. A redirect would take such a site down until the routers
//! have its certificate, so the route keeps serving HTTP until then.
//!
//! A switch is stored together with the definition that begins it, and deleted before the first
//! redirect. A new leader therefore neither redirects early nor returns to HTTP.
//!
//! A new path is a new site, and never serves HTTP, unless it overlaps an HTTP route to the same
//! port of the same app. The switch does not wait for a silent router, which serves only HTTP until
//! it reconnects. Routers need no state of their own, because they get their certificates before
//! their routes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, PathId, Route, RouteKey, RouteProtocol, Timestamp};
use serde::{Deserialize, Serialize};

use crate::round::Round;
use crate::store::{Snapshot, Store, Table};

/// The switching routes of one version of an app.
#[derive(Serialize, Deserialize)]
struct Switch {
    app: PathId,
    version: Timestamp,
    routes: BTreeSet<RouteKey>,
}

#[derive(Default)]
pub(crate) struct Switches {
    by_app: BTreeMap<PathId, Switch>,
    /// The expiry of each host's certificate, if all routers have that certificate.
    certificates: BTreeMap<String, Timestamp>,
}

impl Switches {
    /// Reads the switches that belong to the current definitions.
    pub(super) fn restore(
        &mut self,
        apps: &BTreeMap<PathId, Arc<App>>,
        snapshot: &mut Snapshot,
        store: &mut Store,
    ) {
        for switch in snapshot.read::<Switch>(Table::Switches) {
            if apps.get(&switch.app).is_some_and(|app| app.version == switch.version) {
                self.by_app.insert(switch.app.clone(), switch);
            } else {
                store.delete(Table::Switches, &switch.app);
            }
        }
    }

    pub(super) fn contains(&self, app: &PathId, route: &RouteKey) -> bool {
        self.by_app.get(app).is_some_and(|switch| switch.routes.contains(route))
    }

    /// Returns whether `route`, from the next definition of `app`, must keep serving HTTP.
    /// `current` has the stored routes of the same host, with their apps.
    pub(super) fn is_needed<'a>(
        &self,
        now: Timestamp,
        app: &PathId,
        route: &Route,
        current: impl Iterator<Item = (&'a PathId, &'a Route)>,
    ) -> bool {
        if route.protocol != RouteProtocol::Https || self.has_certificate(now, &route.host) {
            return false;
        }

        let serves_http = |owner: &PathId, old: &Route| {
            old.protocol != RouteProtocol::Https || self.contains(owner, &old.key())
        };
        let overlapping =
            Vec::from_iter(current.filter(|(_, old)| covers(old, route) || covers(route, old)));
        let covering = overlapping.iter().filter(|(_, old)| covers(old, route));

        match covering.max_by_key(|(_, old)| old.path.len()) {
            Some((owner, old)) if !serves_http(owner, old) => false,
            Some((_, old)) if old.path == route.path => true,
            // A new path continues a site only if it leads to the same server.
            _ => overlapping.iter().any(|&(owner, old)| {
                owner == app && old.port_index == route.port_index && serves_http(owner, old)
            }),
        }
    }

    /// Replaces the switching routes of an app. `version` is `None` for a removed app.
    pub(super) fn set(
        &mut self,
        app: &PathId,
        version: Option<Timestamp>,
        routes: BTreeSet<RouteKey>,
        store: &mut Store,
    ) {
        if let Some(version) = version
            && !routes.is_empty()
        {
            let switch = Switch { app: app.clone(), version, routes };
            store.put(Table::Switches, app, &switch);
            self.by_app.insert(app.clone(), switch);
        } else if self.by_app.remove(app).is_some() {
            store.delete(Table::Switches, app);
        }
    }

    /// Replaces the certificates that all routers have, and ends the switches of their hosts.
    pub fn set_certificates(&mut self, expiries: BTreeMap<String, Timestamp>, round: &mut Round) {
        self.certificates = expiries;

        let now = round.time();
        let is_complete = |route: &RouteKey| match route {
            RouteKey::Http { host, .. } => self.has_certificate(now, host),
            RouteKey::Tls { .. } | RouteKey::Tcp { .. } => true,
        };
        let mut changed = Vec::new();
        for Switch { app, version, routes } in self.by_app.values() {
            if routes.iter().any(is_complete) {
                let routes = routes.iter().filter(|route| !is_complete(route)).cloned().collect();
                changed.push(Switch { app: app.clone(), version: *version, routes });
            }
        }

        for Switch { app, version, routes } in changed {
            self.set(&app, Some(version), routes, &mut round.store);
            round.changed_endpoints.insert(app);
        }
    }

    fn has_certificate(&self, now: Timestamp, host: &str) -> bool {
        self.certificates.get(host).is_some_and(|expiry| now < *expiry)
    }
}

/// Returns whether `outer` matches all paths of `inner`.
pub(crate) fn covers(outer: &Route, inner: &Route) -> bool {
    let rest = inner.path.strip_prefix(&outer.path);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
