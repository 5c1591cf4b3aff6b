//! The sums of the routers' counters.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use mezzo_marathon_model::routing::{RouteTraffic, Traffic};
use mezzo_marathon_model::{PathId, RouteKey};

/// Counters exist only while an app has their route. That bounds the memory, and hides them from the next owner.
#[derive(Default)]
pub(crate) struct Counters {
    by_app: BTreeMap<PathId, Vec<RouteKey>>,
    by_route: BTreeMap<RouteKey, Counter>,
}

#[derive(Default)]
struct Counter {
    /// Number of apps that share the route.
    apps: usize,
    traffic: Traffic,
}

impl Counters {
    pub(crate) fn has_routes(&self, app: &PathId) -> bool {
        self.by_app.contains_key(app)
    }

    pub(crate) fn set_routes(&mut self, app: &PathId, keys: Vec<RouteKey>) {
        for key in &keys {
            self.by_route.entry(key.clone()).or_default().apps += 1;
        }
        for key in self.by_app.remove(app).unwrap_or_default() {
            if let Entry::Occupied(mut counter) = self.by_route.entry(key) {
                counter.get_mut().apps -= 1;
                if counter.get().apps == 0 {
                    counter.remove();
                }
            }
        }
        if !keys.is_empty() {
            self.by_app.insert(app.clone(), keys);
        }
    }

    pub(super) fn record(&mut self, changes: Vec<RouteTraffic>) {
        for RouteTraffic { route, traffic } in changes {
            if let Some(counter) = self.by_route.get_mut(&route) {
                counter.traffic.merge(traffic);
            }
        }
    }

    pub(crate) fn of(&self, key: &RouteKey) -> Traffic {
        self.by_route.get(key).map(|counter| counter.traffic).unwrap_or_default()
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
            counters.record(vec![RouteTraffic { route: route.clone(), traffic }]);
            counters.set_routes(app, vec![route.clone()]);
        }
        for (app, requests) in apps.iter().zip([2, 0]) {
            counters.set_routes(app, Vec::new());
            assert_eq!(counters.of(&route).requests, requests);
        }
    }
}
