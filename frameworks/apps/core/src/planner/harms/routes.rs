//! The addresses that a plan ends or divides.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{App, PathId, Route};
use mezzo_harms::{Harm, HarmKind};

use super::Harms;
use crate::catalog::covers;
use crate::workload::Workload;
use crate::{Claim, Source};

/// Returns the addresses at which a ready app answers now, and no app would answer afterwards.
pub(super) fn ended(harms: &Harms) -> Vec<Harm> {
    let changed = harms.changes().filter_map(|(old, _)| Some(&old?.id));
    let ids = BTreeSet::from_iter(changed.chain(harms.plan.pruned()));
    let is_ready = |id: &&PathId| harms.workloads.get(id).is_some_and(Workload::has_ready_instance);

    let mut planned = None;
    let mut ended = Vec::new();
    for id in ids.into_iter().filter(is_ready) {
        let new = harms.after(id);
        for route in harms.catalog.published_routes(id) {
            // A file that prunes an app also ends the routes that the file has given that app.
            if new.is_none() && !route.remembered {
                continue;
            }
            // An earlier change has already given up a route that no definition has.
            if !harms.catalog.routes(id).contains(route) {
                continue;
            }

            let planned = planned.get_or_insert_with(|| PlannedRoutes::new(harms));
            if planned.of(route).iter().all(|(_, other)| !covers(other, route)) {
                ended.push(ending(harms, id, new, route));
            }
        }
    }
    ended
}

fn ending(harms: &Harms, id: &PathId, new: Option<&App>, route: &Route) -> Harm {
    let is_file = harms.request.source == Source::File;
    let known = harms.catalog.routes(id);
    let only_removes = new.is_some_and(|new| {
        new.mezzo.routes.iter().all(|kept| known.iter().any(|old| old.has_address_of(kept)))
    });
    let is_rollback = harms.plan.apps.get(id).is_some_and(|app| app.restores.is_some());

    let harm = Harm::new(HarmKind::Downtime, id, format!("{id} stops answering at {route}"));
    if is_rollback {
        harm
    } else if only_removes && (route.remembered || !is_file) {
        harm.requested_if(true)
    } else if harms.request.compose_file.is_some() {
        harm.remedy("to keep the route, put it into the file, or pass --route SERVICE=URL")
    } else {
        harm.remedy("to keep the route, list it together with the other routes")
    }
}

/// Returns the routes at which an app begins to take requests from another app.
pub(super) fn shared(harms: &Harms) -> Vec<Harm> {
    let has = |id: &PathId, route: &Route| {
        harms.catalog.routes(id).iter().any(|old| old.key() == route.key())
    };

    let mut planned = None;
    let mut shared = Vec::new();
    for (_, app @ App { id, .. }) in harms.changes() {
        for route in routes_of(harms, app).iter().filter(|route| !has(id, route)) {
            let planned = planned.get_or_insert_with(|| PlannedRoutes::new(harms));
            let competitor = planned.of(route).into_iter().find(|(other, theirs)| {
                other.id != *id && theirs.key() == route.key() && has(&other.id, route)
            });
            let Some((other, _)) = competitor else { continue };

            let message = format!("{id} takes requests for {route} from {}", harms.name_of(other));
            let harm = Harm::new(HarmKind::SplitTraffic, id, message)
                .remedy("to avoid that, choose another host, or remove the route from that app");
            shared.push(harm.requested_if(harms.names(&other.id)));
        }
    }
    shared
}

fn routes_of(harms: &Harms, app: &App) -> Vec<Route> {
    [app.mezzo.routes.clone(), harms.catalog.label_routes(app).routes].concat()
}

/// The routes of all apps after a plan.
struct PlannedRoutes<'a, 'h> {
    harms: &'h Harms<'a>,
    changed: BTreeMap<Claim, Vec<(&'a App, Route)>>,
}

impl<'a, 'h> PlannedRoutes<'a, 'h> {
    fn new(harms: &'h Harms<'a>) -> Self {
        let mut changed: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (_, app) in harms.changes() {
            for route in routes_of(harms, app) {
                changed.entry(Claim::of(&route)).or_default().push((app, route));
            }
        }
        PlannedRoutes { harms, changed }
    }

    /// Returns the routes that have the host or the TCP port of `route`, with their apps.
    fn of(&self, route: &Route) -> Vec<(&'a App, &Route)> {
        let Harms { catalog, plan, .. } = *self.harms;
        let claim = Claim::of(route);

        let changed = self.changed.get(&claim).into_iter().flatten();
        let mut routes = Vec::from_iter(changed.map(|(app, route)| (*app, route)));
        for holder in catalog.apps_with_claim(&claim) {
            if let Some(app) = self.harms.after(&holder.id)
                && !plan.apps.contains_key(&app.id)
            {
                let own = catalog.routes(&app.id).iter().filter(|own| Claim::of(own) == claim);
                routes.extend(own.map(|own| (app, own)));
            }
        }
        routes
    }
}
