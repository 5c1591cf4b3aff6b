//! The sums of the routers' counters.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::routing::TrafficHistory;
use mezzo_apps_model::{PathId, RouteKey};
use mezzo_router_protocol::{Counts, LATENCY_BOUNDS_MS, RouteTraffic, Traffic};
use tokio::time::Instant;

use super::history::RouteHistory;

/// Counters exist only while an app has their route. That bounds the memory, and hides them from
/// the next owner.
#[derive(Default)]
pub(crate) struct Counters {
    by_app: BTreeMap<PathId, Vec<RouteKey>>,
    by_route: BTreeMap<RouteKey, Counter>,
    /// The time of the term's first report, at which the histories begin.
    started_at: Option<Instant>,
}

#[derive(Default)]
struct Counter {
    /// The apps that share the route.
    apps: BTreeSet<PathId>,
    /// The time of the last report with traffic on the route.
    active_at: Option<Instant>,
    totals: Totals,
    history: RouteHistory,
}

/// The traffic of a route under this leader.
#[derive(Clone, Copy, Default)]
pub(crate) struct Totals {
    pub(crate) traffic: Traffic,
    /// The sums of [`RouteTraffic::latencies`].
    pub(crate) latencies: [u64; LATENCY_BOUNDS_MS.len() + 1],
}

impl Totals {
    fn add(&mut self, change: &RouteTraffic) {
        self.traffic.merge(change.traffic);
        for (sum, count) in self.latencies.iter_mut().zip(change.latencies) {
            *sum = sum.saturating_add(count.into());
        }
    }
}

impl Counters {
    pub(crate) fn has_routes(&self, app: &PathId) -> bool {
        self.by_app.contains_key(app)
    }

    pub(crate) fn set_routes(&mut self, app: &PathId, keys: Vec<RouteKey>) {
        for key in &keys {
            self.by_route.entry(key.clone()).or_default().apps.insert(app.clone());
        }

        for key in self.by_app.remove(app).unwrap_or_default() {
            if !keys.contains(&key)
                && let Entry::Occupied(mut counter) = self.by_route.entry(key)
            {
                counter.get_mut().apps.remove(app);
                if counter.get().apps.is_empty() {
                    counter.remove();
                }
            }
        }

        if !keys.is_empty() {
            self.by_app.insert(app.clone(), keys);
        }
    }

    pub(super) fn record(&mut self, now: Instant, changes: &[RouteTraffic]) {
        let elapsed = now - *self.started_at.get_or_insert(now);
        for change in changes {
            if let Some(counter) = self.by_route.get_mut(&change.route) {
                counter.totals.add(change);
                counter.history.record(elapsed, change);
                counter.active_at = Some(now);
            }
        }
    }

    pub(crate) fn routes_of(&self, app: &PathId) -> &[RouteKey] {
        self.by_app.get(app).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn apps_of(&self, key: &RouteKey) -> impl Iterator<Item = &PathId> {
        self.by_route.get(key).into_iter().flat_map(|counter| &counter.apps)
    }

    pub(super) fn active_at(&self, key: &RouteKey) -> Option<Instant> {
        self.by_route.get(key)?.active_at
    }

    pub(crate) fn history(&self, now: Instant, app: &PathId) -> TrafficHistory {
        let keys = BTreeSet::from_iter(self.routes_of(app));
        let routes = keys.into_iter().filter_map(|key| Some(&self.by_route.get(key)?.history));
        RouteHistory::sum(now - self.started_at.unwrap_or(now), routes)
    }

    pub(crate) fn route_history(&self, now: Instant, key: &RouteKey) -> TrafficHistory {
        let history = self.by_route.get(key).map(|counter| &counter.history);
        RouteHistory::sum(now - self.started_at.unwrap_or(now), history)
    }

    /// Returns the last seconds of traffic on an app's HTTP routes.
    pub(crate) fn latest(&self, now: Instant, app: &PathId) -> Counts {
        let elapsed = now - self.started_at.unwrap_or(now);
        let keys = self.routes_of(app).iter().filter(|key| matches!(key, RouteKey::Http { .. }));
        keys.filter_map(|key| Some(self.by_route.get(key)?.history.latest(elapsed))).sum()
    }

    pub(crate) fn totals(&self, app: &PathId) -> BTreeMap<RouteKey, Totals> {
        let keys = self.routes_of(app).iter();
        keys.filter_map(|key| Some((key.clone(), self.by_route.get(key)?.totals))).collect()
    }

    pub(crate) fn of(&self, key: &RouteKey) -> Traffic {
        self.by_route.get(key).map(|counter| counter.totals.traffic).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_counters_until_the_last_app_gives_up_the_route() {
        let route = RouteKey::Tcp { port: 1 };
        let apps = ["/blue", "/green"].map(|id| id.parse::<PathId>().unwrap());
        let mut counters = Counters::default();

        for app in [&apps[0], &apps[0], &apps[1]] {
            let traffic = Traffic { requests: 1, ..Traffic::default() };
            let change = RouteTraffic {
                route: route.clone(),
                traffic,
                concurrency: 0.0,
                latencies: Default::default(),
            };
            counters.record(Instant::now(), &[change]);
            counters.set_routes(app, vec![route.clone()]);
        }

        for (app, requests) in apps.iter().zip([2, 0]) {
            counters.set_routes(app, Vec::new());
            assert_eq!(counters.of(&route).requests, requests);
        }
    }
}
