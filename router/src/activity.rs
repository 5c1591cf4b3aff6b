//! The list of routes with recent traffic. Reports read only this list, so an idle route causes no
//! periodic work.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::concurrency::RequestTime;
use crate::limits::CONCURRENCY_WINDOW;
use crate::table::Entry;
use crate::{RouteKey, Statistics};

/// The recent traffic of a route.
#[derive(Clone, Debug, PartialEq)]
pub struct Activity {
    /// The route's host and path, or its port.
    pub route: RouteKey,
    /// The increase of the counters since the previous
    /// [`Router::take_activity`](crate::Router::take_activity).
    pub increase: Statistics,
    /// Mean number of requests in progress during about a second, including held requests and
    /// WebSockets.
    pub concurrency: f64,
}

#[derive(Debug, Default)]
pub(crate) struct ActiveRoutes {
    listed: Mutex<Vec<Listed>>,
    announced: Notify,
}

/// The state of a route that outlasts its time in the list.
#[derive(Debug, Default)]
pub(crate) struct Tracking {
    is_listed: AtomicBool,
    baseline: Mutex<Baseline>,
}

#[derive(Debug, Default)]
struct Baseline {
    /// The counters at the previous report.
    statistics: Statistics,
    /// The reading at the start of the window.
    request_time: RequestTime,
}

#[derive(Debug)]
struct Listed {
    route: Arc<Entry>,
    window_start: Instant,
    /// The mean of the last complete window.
    concurrency: f64,
}

impl ActiveRoutes {
    /// Lists a route whose counters include a new request.
    pub(crate) fn insert(&self, route: &Arc<Entry>, now: Instant) {
        let is_listed = &route.tracking.is_listed;
        if is_listed.load(SeqCst) || is_listed.swap(true, SeqCst) {
            return;
        }
        let listed = Listed { route: Arc::clone(route), window_start: now, concurrency: 0.0 };
        self.listed.lock().push(listed);
        // The app may be about to fall asleep.
        if route.queue.is_on_demand() {
            self.announce();
        }
    }

    pub(crate) fn remove(&self, route: &Arc<Entry>) {
        self.listed.lock().retain(|listed| !Arc::ptr_eq(&listed.route, route));
    }

    pub(crate) fn announce(&self) {
        self.announced.notify_one();
    }

    pub(crate) async fn announced(&self) {
        self.announced.notified().await;
    }

    /// Returns the traffic of the listed routes, and drops the routes that were idle for a whole
    /// window.
    pub(crate) fn take(&self, now: Instant) -> Vec<Activity> {
        let mut activities = Vec::new();
        // Requests must not wait for the scan.
        let routes = std::mem::take(&mut *self.listed.lock());
        let mut kept = Vec::new();
        for mut listed in routes {
            if let Some(activity) = listed.measure(now) {
                activities.push(activity);
                kept.push(listed);
            } else {
                self.unlist(&listed.route, now);
            }
        }

        self.listed.lock().append(&mut kept);
        activities
    }

    fn unlist(&self, route: &Arc<Entry>, now: Instant) {
        route.tracking.is_listed.store(false, SeqCst);
        // A request that has started since the measurement took the route for listed.
        let reported = route.tracking.baseline.lock().statistics.requests;
        if route.counters.requests() != reported {
            self.insert(route, now);
        }
    }
}

impl Listed {
    /// Returns `None` if the route was idle for a whole window.
    fn measure(&mut self, now: Instant) -> Option<Activity> {
        let Entry { key, counters, tracking, .. } = &*self.route;
        let mut baseline = tracking.baseline.lock();
        let statistics = counters.read();
        let increase = statistics.since(&baseline.statistics);
        baseline.statistics = statistics;

        let window = now - self.window_start;
        if window >= CONCURRENCY_WINDOW {
            let request_time = counters.concurrency.request_time(now);
            let busy = request_time.since(baseline.request_time);
            if busy.is_zero() && increase == Statistics::default() {
                return None;
            }
            baseline.request_time = request_time;
            self.window_start = now;
            self.concurrency = busy.div_duration_f64(window);
        }

        Some(Activity { route: key.clone(), increase, concurrency: self.concurrency })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::runtime::Handle;

    use super::*;
    use crate::Route;
    use crate::table::Table;

    #[tokio::test]
    async fn lists_a_route_from_its_first_request_until_it_is_idle() {
        let table = Table::new(Handle::current(), crate::Config::default().connector());
        let key = RouteKey::http("web", "/");
        table.set(&key, &Route::default()).unwrap();
        let route = table.get(&key).unwrap();

        let epoch = Instant::now();
        for round in [0, 10_000] {
            let at = |millis: u64| epoch + Duration::from_millis(round + millis);
            let take = |millis| {
                let activity = table.active.take(at(millis)).pop()?;
                Some((activity.increase.requests, activity.concurrency))
            };

            route.counters.start_request(at(0));
            table.active.insert(&route, at(0));
            assert_eq!([1, 1000, 1001].map(take), [(1, 0.0), (0, 1.0), (0, 1.0)].map(Some));

            route.counters.end_request(at(1250), false);
            assert_eq!([2000, 3000].map(take), [Some((0, 0.25)), None]);
            assert!(table.active.listed.lock().is_empty());
        }
    }
}
