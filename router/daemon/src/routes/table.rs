//! Merges the routes of apps into the router's table. Several apps of a group may share a route.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt;
use mezzo_router::{InvalidRoute, OnDemand, Owner, Route, RouteKey as TableKey, Router};
use mezzo_router_protocol::{AppId, RouteKey, RouteProblem, RouteProtocol, WakeState};
use tokio::task::unconstrained;

use super::AppRoutes;

pub(crate) struct Table {
    pub(super) router: Router,
    apps: BTreeMap<AppId, AppRoutes>,
    /// The apps that have each route.
    owners: BTreeMap<RouteKey, BTreeSet<AppId>>,
    /// The apps with an inherited route for each [claim](claim_of). The leader would give these
    /// hosts and ports to any app.
    heirs: BTreeMap<RouteKey, BTreeSet<AppId>>,
    /// The routes of which an app is left out in favour of an heir.
    contested: BTreeSet<RouteKey>,
    /// The backends that have left an app's routes, and may still have requests.
    retired: BTreeSet<String>,
    refused: BTreeMap<RouteKey, InvalidRoute>,
    /// One backend of each route to which the router does not connect.
    forbidden: BTreeMap<RouteKey, String>,
    /// The routes of [`unreached`](Self::unreached), as of its last call.
    unreached: BTreeSet<RouteKey>,
    version: u64,
}

impl Table {
    pub(super) fn new(router: Router) -> Self {
        Self {
            router,
            apps: BTreeMap::new(),
            owners: BTreeMap::new(),
            heirs: BTreeMap::new(),
            contested: BTreeSet::new(),
            retired: BTreeSet::new(),
            refused: BTreeMap::new(),
            forbidden: BTreeMap::new(),
            unreached: BTreeSet::new(),
            version: 0,
        }
    }

    /// Returns the number of changes so far.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn apps(&self) -> &BTreeMap<AppId, AppRoutes> {
        &self.apps
    }

    pub(crate) fn count(&self) -> usize {
        self.owners.len()
    }

    /// Replaces the routes of an app.
    pub(super) fn set(&mut self, id: &AppId, app: AppRoutes) {
        if self.apps.get(id).map_or(app.rules.is_empty(), |old| *old == app) {
            return;
        }
        self.version += 1;

        let old = self.apps.remove(id).unwrap_or_default();
        let mut keys = self.replace_heir(id, &old, &app);
        for rule in old.rules {
            self.owners.entry(rule.key.clone()).or_default().remove(id);
            self.retired.extend(rule.backends);
            keys.insert(rule.key);
        }

        for rule in &app.rules {
            self.owners.entry(rule.key.clone()).or_default().insert(id.clone());
            for backend in &rule.backends {
                self.retired.remove(backend);
            }
            keys.insert(rule.key.clone());
        }
        if !app.rules.is_empty() {
            self.apps.insert(id.clone(), app);
        }

        for key in keys {
            self.publish(key);
        }
    }

    /// Returns the routes whose apps may gain or lose their admission.
    fn replace_heir(&mut self, id: &AppId, old: &AppRoutes, new: &AppRoutes) -> BTreeSet<RouteKey> {
        let [before, after] =
            [old, new].map(|app| BTreeSet::from_iter(app.inherited.iter().map(claim_of)));

        let mut keys = BTreeSet::new();
        for claim in before.symmetric_difference(&after) {
            let heirs = self.heirs.entry(claim.clone()).or_default();
            if after.contains(claim) {
                heirs.insert(id.clone());
            } else if heirs.remove(id) && heirs.is_empty() {
                self.heirs.remove(claim);
            }

            let following = self.owners.range(claim..).map(|(key, _)| key);
            keys.extend(following.take_while(|key| claim_of(key) == *claim).cloned());
            if let RouteKey::Http { host, .. } = claim {
                keys.insert(RouteKey::Tls { server_name: host.clone() });
            }
        }
        keys
    }

    /// Returns whether an app may serve a route. As in the scheduler, a host belongs to one group.
    fn admits(&self, key: &RouteKey, id: &AppId) -> bool {
        let Some(heirs) = self.heirs.get(&claim_of(key)) else { return true };
        heirs.iter().any(|heir| heir.group() == id.group())
    }

    /// Returns the apps that serve a route, and notes whether another app is left out.
    fn select_apps(&mut self, key: &RouteKey) -> Vec<AppId> {
        let owners = self.owners.get(key).into_iter().flatten().cloned();
        let (admitted, others): (Vec<_>, Vec<_>) = owners.partition(|id| self.admits(key, id));

        if !others.is_empty() {
            self.contested.insert(key.clone());
        } else {
            self.contested.remove(key);
            if admitted.is_empty() {
                self.owners.remove(key);
            }
        }
        admitted
    }

    fn publish(&mut self, key: RouteKey) {
        let table_key = table_key(&key);
        self.refused.remove(&key);
        self.forbidden.remove(&key);
        self.unreached.remove(&key);

        let ids = self.select_apps(&key);
        let Some(owner) = self.owner(&ids) else {
            self.router.remove(&table_key);
            return;
        };
        let apps = Vec::from_iter(ids.iter().filter_map(|id| self.apps.get(id)));

        // The settings of the apps differ only while an update of their group arrives.
        let mut route = Route { owner, on_demand: self.on_demand(&ids), ..Route::default() };
        for rule in apps.iter().filter_map(|app| app.rule(&key)) {
            route.backends.extend_from_slice(&rule.backends);
            route.requires_tls |= rule.protocol == RouteProtocol::Https;
            route.is_grpc |= rule.protocol == RouteProtocol::Grpc;
            route.timeout = route.timeout.max(rule.timeout.map(|timeout| timeout.0));
        }

        route.unconfirmed.extend(apps.iter().flat_map(|app| &app.unconfirmed).cloned());
        route.listens_late = apps.iter().any(|app| app.listens_late);
        if route.listens_late && !matches!(key, RouteKey::Tcp { .. }) {
            self.unreached.insert(key.clone());
        }

        if let Some(backend) = route.backends.iter().find(|backend| self.router.forbids(backend)) {
            self.forbidden.insert(key.clone(), backend.clone());
        }
        match self.router.set(&table_key, &route) {
            Ok(()) => self.router.set_suspects(&table_key, |backend| {
                apps.iter().any(|app| app.suspects.contains(backend))
            }),
            Err(error) => {
                tracing::warn!(route = %key, %error, "could not update a route");
                self.refused.insert(key, error);
            }
        }
    }

    /// A shared route counts towards the share of its first app. The apps whose role is unknown
    /// have one share together.
    fn owner(&self, ids: &[AppId]) -> Option<Owner> {
        let id = ids.first()?;
        let role = self.apps.get(id)?.role.as_deref().unwrap_or("*");
        Some(Owner { role: role.into(), app: id.to_string().into() })
    }

    /// A shared route holds requests if any of its apps may sleep.
    fn on_demand(&self, ids: &[AppId]) -> Option<OnDemand> {
        ids.iter().find_map(|id| {
            let reason = match self.apps.get(id)?.wake? {
                WakeState::Starting => "no instance is ready yet",
                WakeState::NoCapacity => "it is waiting for resources",
                WakeState::Failing => "its instances fail",
            };
            Some(OnDemand { reason })
        })
    }

    pub(super) fn backends(&self) -> impl Iterator<Item = &String> {
        self.apps.values().flat_map(|app| &app.rules).flat_map(|rule| &rule.backends)
    }

    /// Returns the backends that have left the routes but still have requests. During the drain,
    /// the backends of the routes count too.
    pub(crate) fn busy_backends(&mut self, is_draining: bool) -> BTreeSet<String> {
        let router = &self.router;
        // Tokio would otherwise make this task yield after 128 backends, and the rest would seem
        // busy.
        let is_busy =
            |backend: &String| unconstrained(router.idle(backend)).now_or_never().is_none();
        self.retired.retain(is_busy);
        let mut busy = self.retired.clone();
        if is_draining {
            busy.extend(self.backends().filter(|backend| is_busy(backend)).cloned());
        }
        busy
    }

    /// Returns the routes of hosts that have yet to reach an app that listens late.
    pub(crate) fn unreached(&mut self) -> BTreeSet<RouteKey> {
        self.unreached.retain(|key| !self.router.reaches(&table_key(key)));
        self.unreached.clone()
    }

    /// Returns the hosts of the routes that the leader does not know.
    pub(crate) fn inherited_hosts(&self) -> Vec<String> {
        let hosts = self.heirs.keys().filter_map(|claim| match claim {
            RouteKey::Http { host, .. } => Some(host.clone()),
            RouteKey::Tcp { .. } | RouteKey::Tls { .. } => None,
        });
        hosts.collect()
    }

    pub(crate) fn needs_certificates(&self) -> bool {
        self.apps.values().flat_map(|app| &app.rules).any(|rule| rule.protocol.uses_tls())
    }

    pub(crate) fn tcp_ports(&self) -> BTreeSet<u16> {
        let keys = self.owners.range(RouteKey::Tcp { port: 0 }..);
        let ports = keys.filter_map(|(key, _)| match key {
            RouteKey::Tcp { port } => Some(*port),
            RouteKey::Http { .. } | RouteKey::Tls { .. } => None,
        });
        ports.collect()
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = RouteProblem> {
        let refused = self.refused.iter().map(|(key, error)| RouteProblem {
            route: Some(key.clone()),
            message: format!("refused an update of the route: {error}"),
        });
        let forbidden = self.forbidden.iter().map(|(key, backend)| RouteProblem {
            route: Some(key.clone()),
            message: format!(
                "sends no requests to the loopback or link-local address {backend}; give its agent \
                 another --ip, and restart the app"
            ),
        });
        let contested = self.contested.iter().map(|key| RouteProblem {
            route: Some(key.clone()),
            message:
                "keeps the host or port for another app, which is held since a restore of the \
                      masters; adopt or remove that app first"
                    .to_owned(),
        });
        refused.chain(forbidden).chain(contested)
    }
}

/// Returns the first possible key of a route's host or port.
fn claim_of(key: &RouteKey) -> RouteKey {
    match key {
        RouteKey::Http { host, .. } | RouteKey::Tls { server_name: host } => {
            RouteKey::Http { host: host.clone(), path: String::new() }
        }
        RouteKey::Tcp { .. } => key.clone(),
    }
}

pub(crate) fn table_key(key: &RouteKey) -> TableKey {
    match key {
        RouteKey::Http { host, path } => TableKey::http(host, path),
        RouteKey::Tls { server_name } => TableKey::Tls { host: server_name.clone() },
        RouteKey::Tcp { port } => TableKey::Tcp { port: *port },
    }
}
