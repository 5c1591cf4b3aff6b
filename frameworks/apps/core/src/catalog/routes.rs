//! The routes of all apps: those in `mezzo.routes`, and those from the labels of marathon-lb.
//!
//! A definition with a refused route is never stored. Labels are different, because
//! `--haproxy-group` can give them a meaning later. The decisions about labels therefore have their
//! own records, so that all leaders publish the same routes.

mod claims;
mod error;
mod ledger;
mod review;
mod switches;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::routing::{RESERVED_PORTS, RouterSettings};
use mezzo_apps_model::{App, LabelRoutes, PathId, Route, RouteKey, Timestamp};
use serde::{Deserialize, Serialize};

pub(crate) use self::error::RouteError;
use self::ledger::Ledger;
pub(crate) use self::review::RouteVerdict;
use self::switches::Switches;
pub(crate) use self::switches::covers;
use super::Catalog;
use crate::address::Address;
use crate::index::{holders, within};
use crate::plan::NewApps;
use crate::round::Round;
use crate::store::{Snapshot, Store, Table};
use crate::{Claim, Config, Plan};

/// The decision about the labels of one version of an app.
#[derive(PartialEq, Serialize, Deserialize)]
struct LabelRecord {
    app: PathId,
    version: Timestamp,
    group: Option<String>,
    accepted: Vec<Route>,
    refused: Vec<(Route, String)>,
}

pub(crate) struct Routes {
    pub(super) settings: RouterSettings,
    haproxy_group: Option<String>,
    /// The accepted routes of the apps that have any.
    by_app: BTreeMap<PathId, Vec<Route>>,
    claims: BTreeSet<(Claim, PathId)>,
    labels: BTreeMap<PathId, LabelRecord>,
    /// The apps whose labels ask for routes, but have no record yet.
    undecided: BTreeSet<PathId>,
    pub switches: Switches,
    pub ledger: Ledger,
    /// The claims whose routes have changed since the last update of the ledger.
    pub(super) changed_claims: BTreeSet<Claim>,
}

impl Routes {
    pub(super) fn new(snapshot: &mut Snapshot, config: &Config) -> Routes {
        let stored = snapshot.read(Table::Router).pop();
        let settings = stored.unwrap_or_else(|| config.default_router_settings.clone());
        Routes {
            ledger: Ledger::new(config.route_hosts_max, &settings.tcp_ports),
            changed_claims: BTreeSet::new(),
            settings,
            haproxy_group: config.haproxy_group.clone(),
            by_app: BTreeMap::new(),
            claims: BTreeSet::new(),
            labels: BTreeMap::new(),
            undecided: BTreeSet::new(),
            switches: Switches::default(),
        }
    }

    /// Stores the configured group, or else uses the stored group. A new master's scheduler easily
    /// lacks the flag, and would otherwise drop all routes from labels when it first leads.
    /// Returns whether the group has changed.
    fn restore_group(&mut self, snapshot: &mut Snapshot, store: &mut Store) -> bool {
        let stored = snapshot.read::<String>(Table::Haproxy).pop();
        let group = self.haproxy_group.take().or_else(|| stored.clone());
        let has_changed = group != stored;
        if has_changed {
            store.put(Table::Haproxy, "group", &group);
        }
        self.haproxy_group = group.filter(|name| !name.is_empty());
        has_changed
    }

    pub fn configure(&mut self, settings: RouterSettings, round: &mut Round) {
        round.store.put(Table::Router, "settings", &settings);
        self.ledger.set_allowed_ports(&settings.tcp_ports);
        self.settings = settings;
        let ports = self.claims.iter().filter(|(claim, _)| matches!(claim, Claim::Port(_)));
        round.changed_endpoints.extend(ports.map(|(_, app)| app.clone()));
    }

    pub fn check_port(&self, route: &Route) -> Result<(), RouteError> {
        let allowed = &self.settings.tcp_ports;
        match route.port.filter(|port| !allowed.contains(*port)) {
            Some(port) if RESERVED_PORTS.contains(&port) => Err(RouteError::PortReserved),
            Some(_) => Err(RouteError::PortNotAllowed(allowed.clone())),
            None => Ok(()),
        }
    }

    fn holders(&self, claim: Claim) -> impl Iterator<Item = &PathId> {
        holders(&self.claims, claim)
    }

    /// Returns the routes of a host, with their apps.
    fn of_host<'a>(&'a self, host: &'a str) -> impl Iterator<Item = (&'a PathId, &'a Route)> {
        self.holders(Claim::Host(host.to_owned())).flat_map(move |id| {
            let routes = self.by_app.get(id).into_iter().flatten();
            routes.filter(move |route| route.host == host).map(move |route| (id, route))
        })
    }

    /// Returns the accepted routes that must keep serving HTTP. The apps that share a route switch
    /// together.
    fn find_switching(&self, now: Timestamp, verdicts: &[RouteVerdict<'_>]) -> BTreeSet<RouteKey> {
        let switching = verdicts.iter().filter(|RouteVerdict { app, route, refusal, .. }| {
            refusal.is_none()
                && self.switches.is_needed(now, &app.id, route, self.of_host(&route.host))
        });
        switching.map(|verdict| verdict.route.key()).collect()
    }

    /// Replaces the routes of an app.
    fn set(&mut self, id: &PathId, app: Option<&App>, record: Option<LabelRecord>) {
        for route in self.by_app.remove(id).unwrap_or_default() {
            self.claims.remove(&(Claim::of(&route), id.clone()));
            self.changed_claims.insert(Claim::of(&route));
        }

        let defined = app.iter().flat_map(|app| &app.mezzo.routes);
        for route in defined.chain(record.iter().flat_map(|record| &record.accepted)) {
            self.claims.insert((Claim::of(route), id.clone()));
            self.changed_claims.insert(Claim::of(route));
            self.by_app.entry(id.clone()).or_default().push(route.clone());
        }

        match record {
            Some(record) => self.labels.insert(id.clone(), record),
            None => self.labels.remove(id),
        };
        self.undecided.remove(id);
    }
}

impl Catalog {
    /// Returns the routes of an app, including the accepted routes of its labels.
    pub fn routes(&self, id: &PathId) -> &[Route] {
        self.routes.by_app.get(id).map_or(&[], Vec::as_slice)
    }

    /// Returns the [routes](Self::routes) and then the [kept routes](Self::kept_routes) of all
    /// apps.
    pub fn all_routes(&self) -> impl Iterator<Item = (&Arc<App>, &Route)> {
        let by_app = self.routes.by_app.iter();
        let defined = by_app.flat_map(|(id, routes)| routes.iter().map(move |route| (id, route)));
        let all = defined.chain(self.handovers.kept_routes());
        all.filter_map(|(id, route)| Some((self.app(id)?, route)))
    }

    /// Returns the routes that an app no longer defines, but serves until a change has succeeded.
    pub fn kept_routes(&self, id: &PathId) -> impl Iterator<Item = &Route> + use<'_> {
        self.handovers.kept(id).iter().filter_map(Address::route)
    }

    /// Returns the routes of an app that routers serve. They serve no TCP route whose port is not
    /// allowed.
    pub fn published_routes(&self, id: &PathId) -> impl Iterator<Item = &Route> + use<'_> {
        let kept = self.kept_routes(id);
        let id = id.clone();
        let defined = self
            .routes(&id)
            .iter()
            .filter(move |route| !self.handovers.withholds_route(&id, route));
        defined.chain(kept).filter(|route| self.routes.check_port(route).is_ok())
    }

    /// Returns the other routes that an app asks for. Each reason continues a sentence about its
    /// route.
    pub fn unpublished_routes(&self, id: &PathId) -> Vec<(Route, String)> {
        let record = self.routes.labels.get(id);
        let mut routes = record.map(|record| record.refused.clone()).unwrap_or_default();
        for route in self.routes(id) {
            if let Err(error) = self.routes.check_port(route) {
                routes.push((route.clone(), error.to_string()));
            } else if self.handovers.withholds_route(id, route) {
                routes.push((route.clone(), "waits until its change has succeeded".to_owned()));
            }
        }
        routes
    }

    /// Returns the routes that `hosts` would have after a plan. Omits the hosts without routes.
    pub fn routes_after(
        &self,
        plan: &Plan,
        hosts: &BTreeSet<&str>,
    ) -> BTreeMap<String, Vec<Route>> {
        let stored = hosts.iter().flat_map(|host| self.routes.of_host(host));
        let unchanged = stored.filter(|(id, _)| !plan.apps.contains_key(*id));
        let mut routes = Vec::from_iter(unchanged.map(|(_, route)| route.clone()));
        for app in plan.new_apps().into_values().flatten() {
            routes.extend_from_slice(&app.mezzo.routes);
            routes.extend(self.label_routes(app).routes);
        }

        let mut by_host: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for route in routes.into_iter().filter(|route| hosts.contains(route.host.as_str())) {
            by_host.entry(route.host.clone()).or_default().push(route);
        }
        by_host
    }

    /// Returns whether an HTTPS route of an app keeps serving HTTP, because the routers still lack
    /// its first certificate.
    pub fn is_switching(&self, id: &PathId, route: &RouteKey) -> bool {
        self.routes.switches.contains(id, route)
    }

    /// Returns the routes that the labels of a definition ask for.
    pub fn label_routes(&self, app: &App) -> LabelRoutes {
        app.label_routes(self.routes.haproxy_group.as_deref())
    }

    /// Returns the settings of `mezzo cluster router`.
    pub fn router_settings(&self) -> &RouterSettings {
        &self.routes.settings
    }

    /// Returns whether apps wait for [`Scheduler::decide_labels`](crate::Scheduler::decide_labels).
    pub fn has_undecided_labels(&self) -> bool {
        !self.routes.undecided.is_empty()
    }

    /// Returns the apps that have a route for a host or TCP port.
    pub(crate) fn apps_with_claim(&self, claim: &Claim) -> impl Iterator<Item = &Arc<App>> {
        self.routes.holders(claim.clone()).filter_map(|id| self.app(id))
    }

    /// Returns whether a role has a route for a host or TCP port, or still keeps that claim.
    pub fn is_claimed(&self, claim: &Claim) -> bool {
        self.routes.ledger.owners(claim).next().is_some()
    }

    /// Reads the ledger and the decisions about labels. Deletes the decisions that a leader with
    /// another group has made obsolete.
    pub(crate) fn restore_routes(&mut self, snapshot: &mut Snapshot, round: &mut Round) {
        let is_new_group = self.routes.restore_group(snapshot, &mut round.store);
        self.routes.switches.restore(&self.apps, snapshot, &mut round.store);
        self.routes.ledger.restore(snapshot, round);
        for (id, app) in &self.apps {
            self.routes.set(id, Some(app), None);
            if !self.label_routes(app).routes.is_empty() {
                self.routes.undecided.insert(id.clone());
            }
        }

        for record in snapshot.read::<LabelRecord>(Table::Labels) {
            let is_free = !record.accepted.iter().any(|route| self.is_foreign(&record.app, route));
            // Another role may have used a claim while these labels had no meaning.
            let is_lost = |app: &App| {
                let mut claims = record.accepted.iter().map(Claim::of);
                is_new_group && claims.any(|claim| self.check_owners(&claim, app).is_err())
            };
            match self.apps.get(&record.app) {
                Some(app) if is_free && !is_lost(app) && app.version == record.version => {
                    // Other records stay stored, so that hosts keep their owners if the earlier
                    // group returns.
                    if record.group == self.routes.haproxy_group {
                        self.routes.set(&app.id, Some(app), Some(record));
                    }
                }
                _ => round.store.delete(Table::Labels, &record.app),
            }
        }

        // Routes also vanish between two leaders: with `--haproxy-group`, or with an unreadable
        // definition.
        let Routes { ledger, changed_claims, .. } = &mut self.routes;
        changed_claims.extend(ledger.iter().map(|owner| owner.claim.clone()));
        self.update_ledger(round);
    }

    /// Enters the changed routes in the ledger. Their definitions must be stored.
    pub(super) fn update_ledger(&mut self, round: &mut Round) {
        for claim in std::mem::take(&mut self.routes.changed_claims) {
            let users = self.routes.holders(claim.clone()).chain(self.handovers.keepers(&claim));
            let users = users.filter_map(|id| self.apps.get(id));
            let users = Vec::from_iter(users.map(Arc::as_ref));
            let may_return = |role: &str| self.domains.foreign_assignment(&claim, role).is_none();
            self.routes.ledger.update(&claim, &users, may_return, round);
        }
    }

    /// Refuses the accepted labels that ask for `claim`, until they are reviewed again.
    pub(crate) fn withdraw_labels(&mut self, claim: &Claim, round: &mut Round) {
        for app in Vec::from_iter(self.apps_with_claim(claim).cloned()) {
            let Some(mut record) = self.routes.labels.remove(&app.id) else { continue };
            for route in record.accepted.extract_if(.., |route| Claim::of(route) == *claim) {
                record.refused.push((route, RouteError::Freed.to_string()));
            }

            round.store.put(Table::Labels, &app.id, &record);
            round.changed_endpoints.insert(app.id.clone());
            self.routes.set(&app.id, Some(&app), Some(record));
        }
        self.update_ledger(round);
    }

    /// Returns whether another app has the port of a route, or another group has its host.
    fn is_foreign(&self, app: &PathId, route: &Route) -> bool {
        let holder = self.routes.holders(Claim::of(route)).next();
        holder.is_some_and(|holder| route.port.is_some() || holder.parent() != app.parent())
    }

    /// Accepts the routes of a plan whose definitions are not stored yet.
    pub(super) fn commit_routes(&mut self, plan: &Plan, round: &mut Round) {
        self.decide(&plan.new_apps(), round);
    }

    /// Reviews the refused labels in the groups of a stored plan again, because the plan may have
    /// ended their conflicts.
    pub(super) fn retry_labels(&mut self, plan: &Plan, round: &mut Round) {
        let mut ids = BTreeSet::new();
        for group in BTreeSet::from_iter(plan.apps.keys().filter_map(PathId::parent)) {
            let refused = within(&self.routes.labels, &group).filter(|record| {
                !record.refused.is_empty() && record.app.parent().as_ref() == Some(&group)
            });
            ids.extend(refused.map(|record| record.app.clone()));
        }
        self.decide_stored(&ids, round);
    }

    pub(crate) fn decide_labels(&mut self, round: &mut Round) {
        let ids = std::mem::take(&mut self.routes.undecided);
        self.decide_stored(&ids, round);
    }

    fn decide_stored(&mut self, ids: &BTreeSet<PathId>, round: &mut Round) {
        let apps = Vec::from_iter(ids.iter().filter_map(|id| self.app(id)).cloned());
        self.decide(&apps.iter().map(|app| (&app.id, Some(&**app))).collect(), round);
        self.update_ledger(round);
    }

    fn decide(&mut self, apps: &NewApps<'_>, round: &mut Round) {
        let verdicts = self.review_routes(apps);
        let switching = self.routes.find_switching(round.time(), &verdicts);

        let mut records = BTreeMap::new();
        let labeled = verdicts.into_iter().filter(|verdict| verdict.index.is_none());
        for RouteVerdict { app, route, refusal, .. } in labeled {
            let record = records.entry(&app.id).or_insert_with(|| LabelRecord {
                app: app.id.clone(),
                version: app.version,
                group: self.routes.haproxy_group.clone(),
                accepted: Vec::new(),
                refused: Vec::new(),
            });
            match refusal {
                None => record.accepted.push(route),
                Some(error) => record.refused.push((route, error.to_string())),
            }
        }

        for (&id, &app) in apps {
            let record = records.remove(id);
            if record.as_ref() != self.routes.labels.get(id) {
                round.changed_endpoints.insert(id.clone());
                match &record {
                    Some(record) => round.store.put(Table::Labels, id, record),
                    None => round.store.delete(Table::Labels, id),
                }
            }
            self.routes.set(id, app, record);

            let keys = self.routes(id).iter().map(Route::key);
            let keys = keys.filter(|key| switching.contains(key)).collect();
            self.routes.switches.set(id, app.map(|app| app.version), keys, &mut round.store);
        }
    }
}
