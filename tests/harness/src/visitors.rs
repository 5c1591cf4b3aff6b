//! Steady GET requests through routers: [`Visitors`].

use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use parking_lot::Mutex;

use crate::{Machine, Reply, eventually, http_request};

/// Pause between two requests to the same router.
const INTERVAL: Duration = Duration::from_millis(50);
/// Number of new requests that each router must answer before a check passes: several for each
/// instance of a small app.
const FRESH_VISITS: usize = 10;

/// A finished request.
#[derive(Clone, Debug)]
pub struct Visit {
    pub router: String,
    pub started: Instant,
    pub ended: Instant,
    /// The HTTP status, or `None` without a response.
    pub status: Option<u16>,
    /// The body of the response, or the reason for its absence.
    pub text: String,
}

impl Visit {
    /// Returns true if the response had the status 200.
    pub fn succeeded(&self) -> bool {
        self.status == Some(200)
    }
}

/// One client for each router. The clients never repeat a failed request. Dropping this value ends
/// them.
pub struct Visitors {
    routers: Vec<String>,
    visits: Arc<Mutex<Vec<Visit>>>,
    /// The time from which failures count.
    served_since: Instant,
}

impl Visitors {
    /// Starts to request `path` of the virtual host `host`, from the machine `client`. Returns when
    /// each of the `routers` has served the page.
    pub fn start(
        client: &Machine,
        routers: Vec<String>,
        host: &'static str,
        path: &'static str,
    ) -> Result<Self> {
        Self::start_with(client, routers, move |router| http_request(router, host, "GET", path, ""))
    }

    /// Like [`start`](Self::start). `request` sends one request to a router.
    pub fn start_with(
        client: &Machine,
        routers: Vec<String>,
        request: impl Fn(&str) -> Result<Reply> + Clone + Send + 'static,
    ) -> Result<Self> {
        let started = Instant::now();
        let visits = Arc::default();
        for router in routers.clone() {
            let visits = Arc::downgrade(&visits);
            let request = request.clone();
            // A thread inherits the network namespace of its parent.
            client.host().run(|| thread::spawn(move || keep_visiting(&router, request, &visits)));
        }

        let mut visitors = Self { routers, visits, served_since: started };
        visitors.wait_for_fresh_visits(Visit::succeeded)?;
        visitors.served_since = Instant::now();
        Ok(visitors)
    }

    /// Returns the requests that have ended after `time`, oldest first.
    pub fn since(&self, time: Instant) -> Vec<Visit> {
        let visits = self.visits.lock();
        visits.iter().filter(|visit| visit.ended > time).cloned().collect()
    }

    /// Waits for the open requests and some new requests, and returns all failed requests.
    pub fn failures(&self) -> Result<Vec<Visit>> {
        self.wait_for_fresh_visits(|_| true)?;
        Ok(self.since(self.served_since).into_iter().filter(|visit| !visit.succeeded()).collect())
    }

    /// Fails if there are [`failures`](Self::failures).
    pub fn check_no_failure(&self) -> Result<()> {
        let failures = self.failures()?;
        ensure!(failures.is_empty(), "{} requests failed, first {:?}", failures.len(), failures[0]);
        Ok(())
    }

    fn wait_for_fresh_visits(&self, counts: impl Fn(&Visit) -> bool) -> Result<()> {
        let now = Instant::now();
        eventually("responses of all routers", || {
            let mut visits = self.since(now);
            visits.retain(&counts);
            let count = |router: &str| visits.iter().filter(|visit| visit.router == router).count();
            self.routers.iter().all(|router| count(router) >= FRESH_VISITS).then_some(())
        })
    }
}

fn keep_visiting(
    router: &str,
    request: impl Fn(&str) -> Result<Reply>,
    visits: &Weak<Mutex<Vec<Visit>>>,
) {
    loop {
        thread::sleep(INTERVAL);
        let started = Instant::now();
        let (status, text) = match request(router) {
            Ok(reply) => (Some(reply.status), reply.body),
            Err(error) => (None, format!("{error:#}")),
        };

        let Some(visits) = visits.upgrade() else { return };
        let mut visits = visits.lock();
        visits.push(Visit {
            router: router.to_owned(),
            started,
            ended: Instant::now(),
            status,
            text,
        });
    }
}
