//! The routes, and their age.

mod index;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::uri::Authority;
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use self::index::Index;
use crate::account::{Account, Accounts};
use crate::activity::{ActiveRoutes, Tracking};
use crate::backend::{Backend, Probes};
use crate::balancer::Balancer;
use crate::connector::Connector;
use crate::endpoint::{Endpoint, Endpoints};
use crate::error::ProxyError;
use crate::health::Contact;
use crate::hold::{Cause, Queue};
use crate::limits::FOREVER;
use crate::statistics::Counters;
use crate::tally::Tally;
use crate::{BrokenPath, InvalidRoute, Route, RouteKey, Statistics};

#[derive(Debug)]
pub(crate) struct Table {
    /// Written only to add or remove a route, so requests do not wait for each other.
    index: RwLock<Index>,
    /// Held for the whole of each change. Requests do not take it.
    changes: Mutex<Changes>,
    confirmed_at: watch::Sender<Instant>,
    probes: Arc<Probes>,
    pub(crate) active: ActiveRoutes,
}

#[derive(Debug, Default)]
struct Changes {
    endpoints: Endpoints,
    accounts: Accounts,
    is_stale: bool,
}

/// A route in service.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) key: RouteKey,
    pub(crate) options: RwLock<Options>,
    pub(crate) account: RwLock<Arc<Account>>,
    pub(crate) balancer: Balancer,
    pub(crate) queue: Queue,
    pub(crate) counters: Counters,
    pub(crate) tally: Tally,
    pub(crate) tracking: Tracking,
}

/// The fields of [`Route`] that each request needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    pub(crate) requires_tls: bool,
    pub(crate) is_grpc: bool,
    pub(crate) timeout: Option<Duration>,
}

impl Table {
    pub(crate) fn new(runtime: Handle, connector: Connector) -> Self {
        Table {
            index: RwLock::default(),
            changes: Mutex::default(),
            confirmed_at: watch::Sender::new(Instant::now()),
            probes: Arc::new(Probes::new(runtime, connector)),
            active: ActiveRoutes::default(),
        }
    }

    pub(crate) fn set(&self, key: &RouteKey, route: &Route) -> Result<(), InvalidRoute> {
        key.validate()?;
        let addresses = route.addresses()?;
        let timeout = route.timeout.map(|timeout| timeout.min(FOREVER));
        let options = Options { requires_tls: route.requires_tls, is_grpc: route.is_grpc, timeout };
        let cause = Cause::of(route);
        // A TCP route may lead to a port that its app opens only now and then.
        let probes_first = route.listens_late && !matches!(key, RouteKey::Tcp { .. });

        let mut changes = self.changes.lock();
        let account = changes.accounts.intern(&route.owner);
        let shared_key = Arc::new(key.clone());
        let new_backend = |address| {
            let endpoint = changes.endpoints.intern(address);
            let backend = Backend::new(endpoint, Arc::clone(&shared_key), Arc::clone(&self.probes));
            backend.update(|health| health.set_stale(changes.is_stale));
            if probes_first {
                backend.update(|health| health.record(Contact::Unknown));
            }
            backend
        };
        let set_backends = |balancer: &Balancer| {
            balancer.replace(addresses, new_backend);
            for backend in balancer.backends() {
                let is_unconfirmed = route.unconfirmed.contains(backend.address().as_str());
                backend.update(|health| health.is_unconfirmed = is_unconfirmed);
            }
        };

        if let Some(entry) = self.get(key) {
            *entry.options.write() = options;
            *entry.account.write() = account;
            entry.queue.update(cause, || set_backends(&entry.balancer));
            return Ok(());
        }

        let entry = Entry {
            key: key.clone(),
            options: RwLock::new(options),
            account: RwLock::new(account),
            balancer: Balancer::default(),
            queue: Queue::default(),
            counters: Counters::default(),
            tally: Tally::default(),
            tracking: Tracking::default(),
        };
        entry.queue.update(cause, || set_backends(&entry.balancer));

        self.index.write().insert(Arc::new(entry));
        Ok(())
    }

    pub(crate) fn remove(&self, key: &RouteKey) {
        let _changes = self.changes.lock();
        let removed = self.index.write().remove(key);
        if let Some(entry) = removed {
            // A request that has already found the route must not reach a backend that counts as
            // idle.
            entry.queue.update(None, || entry.balancer.clear());
            self.active.remove(&entry);
        }
    }

    pub(crate) fn get(&self, key: &RouteKey) -> Option<Arc<Entry>> {
        self.index.read().get(key).cloned()
    }

    /// Returns the route of a request.
    pub(crate) fn find(
        &self,
        host: &str,
        path: &str,
        is_tls: bool,
    ) -> Result<Arc<Entry>, ProxyError> {
        self.index.read().find(host, path, is_tls).cloned()
    }

    pub(crate) fn has_tls_routes(&self) -> bool {
        self.index.read().has_tls_routes()
    }

    pub(crate) fn endpoint(&self, address: &Authority) -> Option<Arc<Endpoint>> {
        self.changes.lock().endpoints.get(address)
    }

    pub(crate) fn statistics(&self) -> Vec<(RouteKey, Statistics)> {
        // A waiting writer of the index would block all requests during the scan.
        let _changes = self.changes.lock();
        let index = self.index.read();
        let used = index.entries().filter(|entry| entry.counters.requests() > 0);
        used.map(|entry| (entry.key.clone(), entry.counters.read())).collect()
    }

    pub(crate) fn broken_paths(&self) -> Vec<BrokenPath> {
        self.probes.failing_routes.broken_paths(self, Instant::now())
    }

    pub(crate) fn confirm(&self) {
        self.confirmed_at.send_replace(Instant::now());
    }

    pub(crate) fn age(&self) -> Duration {
        self.confirmed_at.borrow().elapsed()
    }

    /// Marks the table as stale whenever its age exceeds `age_max`.
    pub(crate) async fn supervise(&self, age_max: Duration) -> Infallible {
        let mut confirmations = self.confirmed_at.subscribe();
        loop {
            self.set_stale(timeout(age_max, confirmations.changed()).await.is_err());
        }
    }

    fn set_stale(&self, is_stale: bool) {
        let mut changes = self.changes.lock();
        if std::mem::replace(&mut changes.is_stale, is_stale) == is_stale {
            return;
        }

        for backend in self.index.read().entries().flat_map(|entry| entry.balancer.backends()) {
            backend.update(|health| health.set_stale(is_stale));
        }
        drop(changes);

        if is_stale {
            tracing::warn!("the routes may be out of date; probing all backends");
        } else {
            tracing::info!("the routes are up to date again");
        }
    }
}
