//! The router's table. Several apps of a group may share a host name.

use std::collections::BTreeMap;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use mezzo_marathon_model::PathId;
use mezzo_router::Router;

use crate::endpoints::Backends;

pub(crate) struct Routes {
    router: Router,
    hosts: BTreeMap<PathId, Vec<String>>,
    backends: BTreeMap<String, BTreeMap<PathId, Vec<String>>>,
}

impl Routes {
    pub(crate) fn new(router: Router) -> Self {
        Self { router, hosts: BTreeMap::new(), backends: BTreeMap::new() }
    }

    /// Replaces the routes of an app.
    pub(crate) fn set(&mut self, app: &PathId, routes: &Backends) {
        for host in self.hosts.remove(app).unwrap_or_default() {
            if !routes.contains_key(&host) {
                self.update(&host, app, None);
            }
        }
        for (host, backends) in routes {
            self.hosts.entry(app.clone()).or_default().push(host.clone());
            self.update(host, app, Some(backends));
        }
    }

    pub(crate) fn remove(&mut self, app: &PathId) {
        self.set(app, &Backends::new());
    }

    /// Removes the routes of apps that were deleted while this copy had no leader.
    pub(crate) fn retain(&mut self, exists: impl Fn(&PathId) -> bool) {
        for app in Vec::from_iter(self.hosts.keys().filter(|app| !exists(app)).cloned()) {
            self.remove(&app);
        }
    }

    /// Returns a future that ends with the router's requests to `backends`, or `None` if there are no such requests.
    pub(crate) fn requests_to(
        &self,
        backends: impl Iterator<Item = String>,
    ) -> Option<BoxFuture<'static, ()>> {
        let mut requests =
            join_all(backends.map(|backend| self.router.idle(&backend))).map(drop).boxed();
        (&mut requests).now_or_never().is_none().then_some(requests)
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
        }
    }
}
