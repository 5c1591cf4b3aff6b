//! The routes of all apps, as the leader's updates describe them.

mod table;

use std::collections::{BTreeMap, BTreeSet};

use mezzo_router::Router;
use mezzo_router_protocol::{AppId, RouteKey, Rule, Update, WakeState};
use serde::{Deserialize, Serialize};

use self::table::Table;

/// The routes of one app.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct AppRoutes {
    rules: Vec<Rule>,
    /// The top-level role; `None` in the routes from a leader or a router of 0.2.
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<String>,
    /// The backends whose agents do not answer.
    #[serde(default)]
    suspects: BTreeSet<String>,
    /// The backends that should get requests only if no other backend can take them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    unconfirmed: BTreeSet<String>,
    /// Set if the app may sleep.
    #[serde(skip_serializing_if = "Option::is_none")]
    wake: Option<WakeState>,
    /// True if requests should wait for a restart of the app.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    listens_late: bool,
}

impl AppRoutes {
    fn rule(&self, key: &RouteKey) -> Option<&Rule> {
        self.rules.iter().find(|rule| rule.key == *key)
    }

    /// Keeps the backends that `keep` accepts, and drops the rules that then have no backend.
    fn retain_backends(&mut self, keep: impl Fn(&RouteKey, &String) -> bool) {
        self.rules.retain_mut(|rule| {
            rule.backends.retain(|backend| keep(&rule.key, backend));
            !rule.backends.is_empty()
        });
    }
}

pub(crate) struct Routes {
    /// The routes that the leader has named.
    current: BTreeMap<AppId, AppRoutes>,
    /// After a restore of the masters, the earlier backends that the leader cannot judge yet.
    unverified: Option<BTreeMap<AppId, AppRoutes>>,
    snapshot: Option<Snapshot>,
    /// The routes of both kinds.
    pub(crate) table: Table,
}

/// The part of a stream before [`Update::Synced`].
#[derive(Default)]
struct Snapshot {
    apps: BTreeSet<AppId>,
    is_recovering: bool,
}

impl Routes {
    pub(crate) fn new(router: Router, stored: BTreeMap<AppId, AppRoutes>) -> Self {
        let table = Table::new(router);
        let mut routes = Self { current: BTreeMap::new(), unverified: None, snapshot: None, table };
        for (id, app) in stored {
            routes.set(&id, app);
        }
        routes
    }

    /// Starts a new stream. The apps that it does not name before [`Update::Synced`] were deleted
    /// in the meantime.
    pub(crate) fn begin_snapshot(&mut self) {
        self.snapshot = Some(Snapshot::default());
    }

    /// Returns whether the served routes have changed.
    pub(crate) fn apply(&mut self, update: &Update) -> bool {
        let version = self.table.version();
        match update {
            Update::App(app) => {
                let routes = AppRoutes {
                    rules: [&app.rules[..], &app.passthrough[..]].concat(),
                    role: app.role.clone(),
                    suspects: app.suspects.clone(),
                    unconfirmed: app.unconfirmed.clone(),
                    wake: app.wake,
                    listens_late: app.listens_late,
                };
                self.set(&app.id, routes);
            }
            Update::Removed { id } => self.set(id, AppRoutes::default()),
            Update::Synced => self.finish_snapshot(),
            Update::Recovering => {
                self.unverified = Some(self.table.apps().clone());
                if let Some(snapshot) = &mut self.snapshot {
                    snapshot.is_recovering = true;
                }
            }
            Update::Verified { hosts } => self.drop_unverified(|host| hosts.contains(host)),
            Update::Recovered => self.finish_recovery(),
            Update::Undefined { id, addresses } => {
                let mut app = self.table.apps().get(id).cloned().unwrap_or_default();
                app.retain_backends(|_, backend| addresses.contains(backend));
                app.suspects.clear();
                app.unconfirmed.clear();
                app.wake = None;
                app.listens_late = false;
                self.set(id, app);
            }
            Update::Checkpoint(_) | Update::Tls { .. } | Update::Unknown => {}
        }
        self.table.version() != version
    }

    fn set(&mut self, id: &AppId, app: AppRoutes) {
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.apps.insert(id.clone());
        }
        if let Some(unverified) = self.unverified.as_mut().and_then(|apps| apps.get_mut(id)) {
            unverified.retain_backends(|key, backend| {
                app.rule(key).is_none_or(|named| !named.backends.contains(backend))
            });
        }

        if app.rules.is_empty() {
            self.current.remove(id);
        } else {
            self.current.insert(id.clone(), app);
        }
        self.publish(id);
    }

    fn finish_snapshot(&mut self) {
        let Some(Snapshot { apps, is_recovering }) = self.snapshot.take() else { return };
        for id in Vec::from_iter(self.current.keys().filter(|id| !apps.contains(*id)).cloned()) {
            self.set(&id, AppRoutes::default());
        }
        // The recovery may have ended while this router had no leader.
        if !is_recovering {
            self.finish_recovery();
        }
    }

    fn finish_recovery(&mut self) {
        for id in self.unverified.take().unwrap_or_default().keys() {
            self.publish(id);
        }
    }

    fn drop_unverified(&mut self, is_verified: impl Fn(&str) -> bool) {
        let Some(apps) = &mut self.unverified else { return };
        for app in apps.values_mut() {
            app.retain_backends(|_, backend| !is_verified(host_of(backend)));
        }
        for id in Vec::from_iter(apps.keys().cloned()) {
            self.publish(&id);
        }
    }

    /// Serves the current and the unverified backends of an app.
    fn publish(&mut self, id: &AppId) {
        let mut app = self.current.get(id).cloned().unwrap_or_default();
        let unverified = self.unverified.as_ref().and_then(|apps| apps.get(id));
        app.role = app.role.or_else(|| unverified?.role.clone());
        for old in unverified.into_iter().flat_map(|unverified| &unverified.rules) {
            match app.rules.iter_mut().find(|rule| rule.key == old.key) {
                Some(Rule { backends, .. }) => {
                    let missing = old.backends.iter().filter(|old| !backends.contains(old));
                    let missing = Vec::from_iter(missing.cloned());
                    backends.extend(missing);
                }
                None => app.rules.push(old.clone()),
            }
        }

        self.table.set(id, app);
    }
}

/// Returns the host of `host:port` or `[address]:port`.
fn host_of(backend: &str) -> &str {
    backend.rsplit_once(':').map_or(backend, |(host, _)| host.trim_matches(['[', ']']))
}

#[cfg(test)]
mod tests {
    use mezzo_router::Config;
    use mezzo_router_protocol::{Endpoints, RouteProtocol};

    use super::*;

    fn start(stored: BTreeMap<AppId, AppRoutes>) -> Routes {
        Routes::new(Router::start(Config::default()).unwrap(), stored)
    }

    fn app(id: &str, key: RouteKey, backends: &[&str]) -> Update {
        let protocol = match key {
            RouteKey::Http { .. } => RouteProtocol::Http,
            RouteKey::Tls { .. } => RouteProtocol::Tls,
            RouteKey::Tcp { .. } => RouteProtocol::Tcp,
        };
        let backends = backends.iter().map(|backend| (*backend).to_owned()).collect();

        let rule = Rule { key, protocol, timeout: None, backends };
        Update::App(Endpoints::new(id.into(), vec![rule]))
    }

    fn site() -> RouteKey {
        RouteKey::Http { host: "web.test".to_owned(), path: String::new() }
    }

    fn served(routes: &Routes) -> Vec<&String> {
        routes.table.backends().collect()
    }

    fn reconnect(routes: &mut Routes, snapshot: &[Update]) {
        routes.begin_snapshot();
        for update in snapshot.iter().chain([&Update::Synced]) {
            routes.apply(update);
        }
    }

    #[test]
    fn keeps_backends_after_a_restore_until_their_hosts_are_verified() {
        let mut routes = start(BTreeMap::new());
        routes.apply(&app("/web", site(), &["a:1", "a:2", "b:1", "c:1"]));
        reconnect(&mut routes, &[Update::Recovering]);
        let mut routes = start(routes.table.apps().clone());
        reconnect(&mut routes, &[Update::Recovering]);
        assert_eq!(served(&routes), ["a:1", "a:2", "b:1", "c:1"]);

        let id = "/web".into();
        routes.apply(&Update::Undefined { id, addresses: ["a:2".to_owned()].into() });
        routes.apply(&Update::Verified { hosts: ["a".to_owned()].into() });
        assert_eq!(served(&routes), ["a:2", "b:1", "c:1"]);

        routes.apply(&app("/web", site(), &["b:1"]));
        routes.apply(&app("/web", site(), &["d:1"]));
        assert_eq!(served(&routes), ["d:1", "c:1"]);
        reconnect(&mut routes, &[app("/web", site(), &["d:1"])]);
        assert_eq!(served(&routes), ["d:1"]);
    }

    #[test]
    fn removes_apps_that_were_deleted_during_an_outage() {
        let mut routes = start(BTreeMap::new());
        let kept = app("/blue", site(), &["a:1"]);
        assert!(routes.apply(&kept));
        assert!(!routes.apply(&kept));
        routes.apply(&app("/green", site(), &["a:2"]));
        routes.apply(&app("/db", RouteKey::Tcp { port: 5432 }, &["a:3"]));
        assert_eq!(routes.table.tcp_ports(), BTreeSet::from([5432]));
        reconnect(&mut routes, &[kept]);
        assert_eq!(served(&routes), ["a:1"]);
        assert_eq!(routes.table.count(), 1);
    }

    #[test]
    fn reports_refused_route_until_it_is_corrected() {
        let mut routes = start(BTreeMap::new());
        for (backend, problems) in [("no port", 1), ("169.254.169.254:80", 1), ("a:1", 0)] {
            routes.apply(&app("/web", site(), &[backend]));
            assert_eq!(routes.table.problems().count(), problems);
        }
    }
}
