//! The routes of all apps, as the leader's updates describe them.

mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use mezzo_router::Router;
use mezzo_router_protocol::{AppId, RouteKey, Rule, Update, WakeState};
use serde::{Deserialize, Serialize};

use self::table::Table;
pub(crate) use self::table::table_key;

/// The routes of one app.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct AppRoutes {
    rules: Vec<Rule>,
    /// The top-level role; old files of routes lack it.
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
    /// The routes that the leader does not know, because its records are older.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    inherited: BTreeSet<RouteKey>,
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

    /// Adds the rules and backends of `earlier` that these routes lack.
    fn inherit(&mut self, earlier: &AppRoutes) {
        if self.role.is_none() {
            self.role.clone_from(&earlier.role);
        }

        for old in &earlier.rules {
            match self.rules.iter_mut().find(|rule| rule.key == old.key) {
                Some(Rule { backends, .. }) => {
                    let missing = old.backends.iter().filter(|old| !backends.contains(old));
                    let missing = Vec::from_iter(missing.cloned());
                    backends.extend(missing);
                }
                None => {
                    self.rules.push(old.clone());
                    self.inherited.insert(old.key.clone());
                }
            }
        }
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
                    inherited: BTreeSet::new(),
                };
                self.set_with_strays(&app.id, routes, &app.strays);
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
                self.set_with_strays(id, AppRoutes::default(), addresses);
            }
            Update::Checkpoint(_) | Update::Tls { .. } | Update::Unknown => {}
        }
        self.table.version() != version
    }

    /// Keeps the served routes to the tasks that are newer than the leader's records.
    fn set_with_strays(&mut self, id: &AppId, mut app: AppRoutes, strays: &BTreeSet<String>) {
        if !strays.is_empty()
            && let Some(served) = self.table.apps().get(id)
        {
            let mut earlier = served.clone();
            earlier.retain_backends(|_, backend| is_among(strays, backend));
            app.inherit(&earlier);
        }
        self.set(id, app);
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
        if let Some(unverified) = self.unverified.as_ref().and_then(|apps| apps.get(id)) {
            app.inherit(unverified);
        }
        self.table.set(id, app);
    }
}

/// Returns whether a backend may be one of the `strays`. Backends have IP addresses, but the leader
/// may know only the host name of a stray's agent. The port must then suffice.
fn is_among(strays: &BTreeSet<String>, backend: &str) -> bool {
    let mut named = strays.iter().filter(|stray| host_of(stray).parse::<IpAddr>().is_err());
    strays.contains(backend) || named.any(|stray| port_of(stray) == port_of(backend))
}

fn port_of(backend: &str) -> Option<&str> {
    backend.rsplit_once(':').map(|(_, port)| port)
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
    fn keeps_the_routes_that_a_backup_lacks_until_the_app_is_adopted() {
        let mut routes = start(BTreeMap::new());
        routes.apply(&app("/web", site(), &["10.0.0.1:1", "10.0.0.2:1"]));

        let adopted = app("/web", RouteKey::Tcp { port: 1 }, &[]);
        let Update::App(endpoints) = adopted.clone() else { panic!() };
        let held = Update::App(Endpoints { strays: ["10.0.0.1:1".to_owned()].into(), ..endpoints });
        reconnect(&mut routes, &[Update::Recovering, held]);
        routes.apply(&Update::Recovered);
        assert_eq!(served(&routes), ["10.0.0.1:1"]);

        routes.apply(&adopted);
        assert!(served(&routes).is_empty());
    }

    #[test]
    fn keeps_the_backend_of_a_stray_whose_agent_has_only_a_name() {
        let mut routes = start(BTreeMap::new());
        routes.apply(&app("/web", site(), &["10.0.0.1:1", "10.0.0.1:2"]));

        let addresses = ["agent.test:2".to_owned()].into();
        reconnect(&mut routes, &[Update::Undefined { id: "/web".into(), addresses }]);
        assert_eq!(served(&routes), ["10.0.0.1:2"]);
    }

    #[test]
    fn gives_no_other_group_a_host_that_the_backup_lacks() {
        let mut routes = start(BTreeMap::new());
        routes.apply(&app("/shop/web", site(), &["a:1"]));
        let addresses = ["a:1".to_owned()].into();
        reconnect(&mut routes, &[Update::Undefined { id: "/shop/web".into(), addresses }]);

        let login = RouteKey::Http { host: "web.test".to_owned(), path: "/login".to_owned() };
        let tls = RouteKey::Tls { server_name: "web.test".to_owned() };
        routes.apply(&app("/shop/api", login.clone(), &["a:2"]));
        for (id, key) in [("/evil/a", site()), ("/evil/b", login), ("/evil/c", tls)] {
            routes.apply(&app(id, key, &["b:1"]));
        }

        let mut routes = start(routes.table.apps().clone());
        let reaches_tls = |routes: &Routes| {
            routes
                .table
                .router
                .reaches(&mezzo_router::RouteKey::Tls { host: "web.test".to_owned() })
        };
        assert!(!reaches_tls(&routes));
        assert_eq!(routes.table.problems().count(), 3);
        assert_eq!(routes.table.inherited_hosts(), ["web.test"]);

        routes.apply(&Update::Removed { id: "/shop/web".into() });
        assert!(reaches_tls(&routes));
        assert_eq!(routes.table.problems().count(), 0);
    }

    #[test]
    fn roles_in_the_root_group_keep_their_shared_host_after_a_restore() {
        let with_role = |id, key, role: &str| {
            let Update::App(endpoints) = app(id, key, &["a:1"]) else { unreachable!() };
            Update::App(Endpoints { role: Some(role.to_owned()), ..endpoints })
        };
        let path = RouteKey::Http { host: "web.test".to_owned(), path: "/api".to_owned() };
        let api = with_role("/api", path, "b");
        let mut routes = start(BTreeMap::new());
        routes.apply(&with_role("/web", site(), "a"));
        routes.apply(&api);

        let addresses = ["a:1".to_owned()].into();
        reconnect(&mut routes, &[Update::Undefined { id: "/web".into(), addresses }, api]);

        assert_eq!(routes.table.inherited_hosts(), ["web.test"]);
        assert_eq!(routes.table.problems().count(), 0);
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
