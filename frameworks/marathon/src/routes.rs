//! The router's table. Several apps of a group may share a host name.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use mezzo_marathon_model::PathId;
use mezzo_router::Router;

use crate::endpoints::{Backends, Update};

pub(crate) struct Routes {
    router: Router,
    /// The backends that the leader has named.
    current: BTreeMap<PathId, Backends>,
    /// After a restore of the masters, the earlier backends that the leader cannot judge yet.
    unverified: Option<BTreeMap<PathId, Backends>>,
    /// The backends of both kinds, by host name.
    backends: BTreeMap<String, BTreeMap<PathId, Vec<String>>>,
    /// The suspect backends of the apps that have any.
    suspects: BTreeMap<PathId, BTreeSet<String>>,
}

impl Routes {
    pub(crate) fn new(router: Router) -> Self {
        Self {
            router,
            current: BTreeMap::new(),
            unverified: None,
            backends: BTreeMap::new(),
            suspects: BTreeMap::new(),
        }
    }

    /// Declares that the routes are those of a leader that the masters still accept.
    pub(crate) fn confirm(&self) {
        self.router.confirm();
    }

    pub(crate) fn is_recovering(&self) -> bool {
        self.unverified.is_some()
    }

    pub(crate) fn apply(&mut self, update: &Update) {
        match update {
            Update::App(endpoints) => {
                self.set_with_suspects(&endpoints.id, &endpoints.routes, endpoints.suspects.clone())
            }
            Update::Removed { id } => self.set(id, &Backends::new()),
            Update::Synced | Update::Unknown => {}
            Update::Recovering => _ = self.unverified.get_or_insert_with(|| self.current.clone()),
            Update::Verified { hosts } => self.drop_unverified(|host| hosts.contains(host)),
            Update::Recovered => {
                self.drop_unverified(|_| true);
                self.unverified = None;
            }
            Update::Undefined { id, addresses } => {
                let mut routes = self.combined(id);
                retain_backends(&mut routes, |_, backend| addresses.contains(backend));
                self.set(id, &routes);
            }
        }
    }

    fn set(&mut self, app: &PathId, routes: &Backends) {
        self.set_with_suspects(app, routes, BTreeSet::new());
    }

    /// Replaces the routes of an app.
    pub(crate) fn set_with_suspects(
        &mut self,
        app: &PathId,
        routes: &Backends,
        suspects: BTreeSet<String>,
    ) {
        match suspects.is_empty() || routes.is_empty() {
            true => self.suspects.remove(app),
            false => self.suspects.insert(app.clone(), suspects),
        };
        let before = self.combined(app);
        if let Some(unverified) = self.unverified.as_mut().and_then(|apps| apps.get_mut(app)) {
            retain_backends(unverified, |host, backend| {
                routes.get(host).is_none_or(|named| !named.contains(backend))
            });
        }
        match routes.is_empty() {
            true => self.current.remove(app),
            false => self.current.insert(app.clone(), routes.clone()),
        };
        self.publish(app, &before);
    }

    fn drop_unverified(&mut self, is_verified: impl Fn(&str) -> bool) {
        for app in Vec::from_iter(self.unverified.iter().flat_map(BTreeMap::keys).cloned()) {
            let before = self.combined(&app);
            if let Some(routes) = self.unverified.as_mut().and_then(|apps| apps.get_mut(&app)) {
                retain_backends(routes, |_, backend| !is_verified(host_of(backend)));
            }
            self.publish(&app, &before);
        }
    }

    fn combined(&self, app: &PathId) -> Backends {
        let mut routes = self.current.get(app).cloned().unwrap_or_default();
        let unverified = self.unverified.as_ref().and_then(|apps| apps.get(app));
        for (host, backends) in unverified.into_iter().flatten() {
            let named = routes.entry(host.clone()).or_default();
            named.extend(Vec::from_iter(
                backends.iter().filter(|old| !named.contains(old)).cloned(),
            ));
        }
        routes
    }

    /// Tells the router the routes of an app, which were `before`.
    fn publish(&mut self, app: &PathId, before: &Backends) {
        let routes = self.combined(app);
        for host in before.keys().filter(|host| !routes.contains_key(*host)) {
            self.update(host, app, None);
        }
        for (host, backends) in &routes {
            self.update(host, app, Some(backends));
        }
    }

    /// Removes the routes of apps that were deleted while this copy had no leader.
    pub(crate) fn retain(&mut self, exists: impl Fn(&PathId) -> bool) {
        for app in Vec::from_iter(self.current.keys().filter(|app| !exists(app)).cloned()) {
            self.set(&app, &Backends::new());
        }
    }

    /// Returns a future that ends with the router's requests to `backends`, or `None` if there are no such requests.
    pub(crate) fn requests_to(
        &self,
        backends: impl Iterator<Item = String>,
    ) -> Option<BoxFuture<'static, ()>> {
        let mut requests =
            join_all(backends.map(|backend| self.router.idle(&backend))).map(drop).boxed();
        if (&mut requests).now_or_never().is_some() { None } else { Some(requests) }
    }

    fn update(&mut self, host: &str, app: &PathId, backends: Option<&[String]>) {
        let by_app = self.backends.entry(host.to_owned()).or_default();
        match backends {
            Some(backends) => by_app.insert(app.clone(), backends.to_vec()),
            None => by_app.remove(app),
        };
        if by_app.is_empty() {
            self.backends.remove(host);
            self.router.remove_host(host);
        } else if let Err(error) = self.router.set(host, by_app.values().flatten()) {
            tracing::warn!(host, %error, "could not update a route");
        } else {
            let suspects = Vec::from_iter(by_app.keys().filter_map(|app| self.suspects.get(app)));
            self.router.set_suspects(host, |backend| {
                suspects.iter().any(|of_app| of_app.contains(backend))
            });
        }
    }
}

/// Keeps the backends for which `keep(host, backend)` is true, and drops the routes that then have no backend.
fn retain_backends(routes: &mut Backends, keep: impl Fn(&String, &String) -> bool) {
    routes.retain(|host, backends| {
        backends.retain(|backend| keep(host, backend));
        !backends.is_empty()
    });
}

/// Returns the host of `host:port` or `[address]:port`.
fn host_of(backend: &str) -> &str {
    backend.rsplit_once(':').map_or(backend, |(host, _)| host.trim_matches(['[', ']']))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(backends: &[&str]) -> Backends {
        [("web.test".to_owned(), backends.iter().map(|backend| (*backend).to_owned()).collect())]
            .into()
    }

    fn served(routes: &Routes) -> Vec<&String> {
        routes.backends.values().flat_map(BTreeMap::values).flatten().collect()
    }

    #[tokio::test]
    async fn keeps_backends_after_a_restore_until_their_hosts_are_verified() {
        let mut routes = Routes::new(Router::new(mezzo_router::Limits::default()));
        let id = "/web".parse::<PathId>().unwrap();
        routes.set(&id, &route(&["a:1", "a:2", "b:1", "c:1"]));
        routes.apply(&Update::Recovering);
        routes.retain(|_| false);
        assert_eq!(served(&routes), ["a:1", "a:2", "b:1", "c:1"]);

        routes.apply(&Update::Undefined { id: id.clone(), addresses: ["a:2".to_owned()].into() });
        routes.apply(&Update::Verified { hosts: ["a".to_owned()].into() });
        assert_eq!(served(&routes), ["a:2", "b:1", "c:1"]);

        routes.set(&id, &route(&["b:1"]));
        routes.set(&id, &route(&["d:1"]));
        assert_eq!(served(&routes), ["d:1", "c:1"]);
        routes.apply(&Update::Recovered);
        assert_eq!(served(&routes), ["d:1"]);
    }
}
