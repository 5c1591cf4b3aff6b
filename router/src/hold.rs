//! Holds the requests of a route whose backends start on demand or restart, until a backend accepts
//! them. Their bodies stay unread meanwhile.
//!
//! The requests of a restarting Compose service wait up to 30 s. They wait only 3 s if the host has
//! never worked, or if all its instances have refused connections for a minute.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout, timeout_at};

use crate::balancer::{Balancer, Lease};
use crate::dial::dial;
use crate::error::ProxyError;
use crate::limits::{
    DOUBTFUL_HOLD_MAX, FOREVER, HELD_CONNECT_PATIENCE, HOLD_MAX, LISTEN_PAUSE_MAX,
    LISTEN_PAUSE_MIN, RESTART_HOLD_MAX,
};
use crate::router::Shared;
use crate::socket::Socket;
use crate::table::Entry;
use crate::{OnDemand, Route, RouteKey};

/// The reason why a route holds requests.
#[derive(Clone, Debug)]
pub(crate) enum Cause {
    OnDemand(OnDemand),
    Restart,
}

impl Cause {
    /// Returns `None` if the route holds no requests.
    pub(crate) fn of(route: &Route) -> Option<Cause> {
        match &route.on_demand {
            Some(settings) => Some(Cause::OnDemand(settings.clone())),
            None => route.listens_late.then_some(Cause::Restart),
        }
    }
}

/// The held requests of one route.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// Also signals each change of the route's backends.
    settings: watch::Sender<Option<Cause>>,
    /// Only the oldest request connects. All requests at once would overflow the accept queue of a
    /// small server.
    turn: Mutex<()>,
    /// True if a request has been held since the last change of the route.
    is_announced: AtomicBool,
}

/// Waits for a connection to a backend. Returns `error` at once if the route holds no requests.
pub(crate) async fn hold(
    shared: &Shared,
    route: &Entry,
    arrived_at: Instant,
    error: ProxyError,
) -> Result<(Lease, Socket), ProxyError> {
    let queue = &route.queue;
    if !queue.is_enabled() {
        return Err(error);
    }

    let is_on_demand = queue.is_on_demand();
    if is_on_demand && !queue.is_announced.swap(true, Relaxed) {
        shared.table.active.announce();
    }

    let limits = &shared.config.limits;
    let limit_max = if is_on_demand { HOLD_MAX } else { restart_limit(route) };
    let limit = route.options.read().timeout.unwrap_or(limits.response).min(limit_max);
    if let Ok(result) = timeout_at(arrived_at + limit, queue.connect(&route.balancer)).await {
        return result;
    }

    let reason = if limits.table_age.is_some_and(|age_max| shared.table.age() > age_max) {
        "the router cannot ask for an instance"
    } else if !route.balancer.is_empty() {
        "its instances accept no connections"
    } else {
        match queue.settings.borrow().as_ref().ok_or(error)? {
            Cause::OnDemand(settings) => settings.reason,
            Cause::Restart => "no instance is running",
        }
    };
    Err(ProxyError::NotStarted(reason))
}

fn restart_limit(route: &Entry) -> Duration {
    // The backends of a TCP route get no probe, so they may have listened unnoticed.
    let has_worked = route.balancer.has_served() || matches!(route.key, RouteKey::Tcp { .. });
    if has_worked && !route.balancer.is_stuck(Instant::now()) {
        RESTART_HOLD_MAX
    } else {
        DOUBTFUL_HOLD_MAX
    }
}

impl Queue {
    /// Calls `replace_backends`, and makes the held requests look at the route again.
    pub(crate) fn update(&self, settings: Option<Cause>, replace_backends: impl FnOnce()) {
        // Under the lock, so that a request that misses the old backends gets the new settings.
        self.settings.send_modify(|current| {
            *current = settings;
            self.is_announced.store(false, Relaxed);
            replace_backends();
        });
    }

    pub(crate) fn is_on_demand(&self) -> bool {
        matches!(*self.settings.borrow(), Some(Cause::OnDemand(_)))
    }

    fn is_enabled(&self) -> bool {
        self.settings.borrow().is_some()
    }

    async fn connect(&self, balancer: &Balancer) -> Result<(Lease, Socket), ProxyError> {
        let _turn = self.turn.lock().await;
        let mut settings = self.settings.subscribe();
        let mut patience = HELD_CONNECT_PATIENCE;
        let mut pause = LISTEN_PAUSE_MIN;
        loop {
            if let Ok(lease) = balancer.lease(&HashSet::new(), Instant::now()) {
                match timeout(patience, dial(balancer, lease, HashSet::new())).await {
                    Ok(Ok(connection)) => return Ok(connection),
                    Ok(Err(_)) => {}
                    Err(_) => patience *= 2,
                }
            }
            if !self.is_enabled() {
                return Err(ProxyError::NoBackend);
            }

            // No event tells another machine that a process has begun to listen.
            let wait = if balancer.is_empty() { FOREVER } else { pause };
            pause = match timeout(wait, settings.changed()).await {
                Ok(_) => LISTEN_PAUSE_MIN,
                Err(_) => LISTEN_PAUSE_MAX.min(pause + pause / 8),
            };
        }
    }
}
