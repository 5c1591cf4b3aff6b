//! The requests that wake an app, keep it awake, and scale it.
//!
//! While a router does not report, the number of instances can only rise, and no app falls asleep.
//! A silent router is forgotten after an hour, and at a change of leader.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_apps_core::RequestLoad;
use mezzo_apps_model::PathId;
use tokio::time::Instant;

use super::Fleet;

impl Fleet {
    pub(crate) fn set_sleeping(&mut self, app: &PathId, is_sleeping: bool) {
        if is_sleeping {
            self.sleeping.insert(app.clone());
        } else {
            self.sleeping.remove(app);
        }
    }

    pub(crate) fn has_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    pub(crate) fn take_woken(&mut self) -> BTreeSet<PathId> {
        std::mem::take(&mut self.woken)
    }

    /// Returns the load on the routes of an app. The apps of a shared route divide its requests by
    /// their numbers of `backends`.
    pub(crate) fn load(
        &self,
        now: Instant,
        app: &PathId,
        backends: impl Fn(&PathId) -> usize,
    ) -> RequestLoad {
        let is_complete = self.is_complete(now);
        let weight = |app: &PathId| backends(app).max(1) as f64;

        let mut load = RequestLoad { concurrency: 0.0, idle_for: Duration::MAX, is_complete };
        for key in self.counters.routes_of(app) {
            if let Some(active_at) = self.counters.active_at(key) {
                load.idle_for = load.idle_for.min(now - active_at);
            }

            let share = weight(app) / self.counters.apps_of(key).map(weight).sum::<f64>();
            for process in self.processes.values().flatten() {
                if let Some(concurrency) = process.concurrency.get(key)
                    && process.is_live(now)
                {
                    load.concurrency += share * concurrency;
                    load.idle_for = Duration::ZERO;
                }
            }
        }
        load
    }

    /// Returns false if a router may have requests that it has not reported.
    fn is_complete(&self, now: Instant) -> bool {
        let routers = self.latest_processes(now);
        self.gathered_at.is_none_or(|time| time <= now)
            && !routers.is_empty()
            && routers.iter().all(|process| process.is_live(now))
    }
}

#[cfg(test)]
mod tests {
    use mezzo_apps_model::RouteKey;
    use mezzo_router_protocol::{Report, RouteTraffic, RouterInfo, Traffic};

    use super::super::SILENCE_MAX;
    use super::*;

    const ROUTE: RouteKey = RouteKey::Tcp { port: 1 };

    fn add_app(fleet: &mut Fleet, id: &str) -> PathId {
        let id = id.parse().unwrap();
        fleet.counters.set_routes(&id, vec![ROUTE]);
        id
    }

    fn report(process: u64, concurrency: Option<f64>) -> Report {
        let traffic = concurrency.map(|concurrency| RouteTraffic {
            latencies: Default::default(),
            route: ROUTE,
            traffic: Traffic::default(),
            concurrency,
        });
        Report {
            process,
            router: RouterInfo { name: process.to_string(), ..RouterInfo::default() },
            traffic: Vec::from_iter(traffic),
            ..Report::default()
        }
    }

    #[test]
    fn load_is_incomplete_while_a_router_is_missing_or_silent() {
        let start = Instant::now();
        let mut fleet = Fleet::new(start, 1, true);
        assert!(!fleet.is_complete(start + SILENCE_MAX));

        fleet.record(start, None, report(1, None));
        assert!(!fleet.is_complete(start), "further routers may still find this leader");

        let now = start + SILENCE_MAX;
        for (report, is_complete) in
            [(report(2, None), false), (Report { process: 3, ..report(1, None) }, true)]
        {
            fleet.record(now, None, report);
            assert_eq!(fleet.is_complete(now), is_complete);
        }
    }

    #[test]
    fn forgets_a_router_that_crashed_restarted_and_was_stopped() {
        let start = Instant::now();
        let later = start + SILENCE_MAX;
        let mut fleet = Fleet::default();
        fleet.record(start, None, report(1, None));
        fleet.record(later, None, report(2, None));
        fleet.record(later, None, Report { process: 3, draining: true, ..report(1, None) });
        assert!(fleet.is_complete(later));
    }

    #[test]
    fn sums_routers_and_divides_a_shared_route_by_backends() {
        let now = Instant::now();
        let mut fleet = Fleet::default();
        let [blue, _green] = ["/blue", "/green"].map(|id| add_app(&mut fleet, id));
        let later = now + Duration::from_secs(2);

        for (report, concurrency, idle_seconds) in [
            (report(1, Some(4.0)), 3.0, 0),
            (Report { draining: true, ..report(2, Some(8.0)) }, 9.0, 0),
            (report(1, Some(-8.0)), 6.0, 0),
            (report(2, None), 0.0, 0),
            (report(1, None), 0.0, 2),
        ] {
            fleet.record(now, None, report);
            let load = fleet.load(later, &blue, |app| if *app == blue { 3 } else { 1 });
            assert_eq!((load.concurrency, load.idle_for.as_secs()), (concurrency, idle_seconds));
        }
    }

    #[test]
    fn each_report_with_traffic_wakes_the_sleeping_apps_of_the_route() {
        let mut fleet = Fleet::default();
        let [blue, _green] = ["/blue", "/green"].map(|id| add_app(&mut fleet, id));
        fleet.set_sleeping(&blue, true);
        for (concurrency, woken) in [(None, 0), (Some(0.0), 1), (Some(1.0), 1)] {
            fleet.record(Instant::now(), None, report(1, concurrency));
            assert_eq!(fleet.take_woken().len(), woken);
        }
    }
}
