//! The routes, and the number of requests that each backend is serving.

use std::collections::{HashMap, HashSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::uri::Authority;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};

use crate::backend::Backend;
use crate::health::Rank;
use crate::limits::ROUTINE_PROBES_MAX;
use crate::proxy::ProxyError;

/// One lock covers choosing a backend and counting the request. Once a backend is removed, its count therefore
/// includes every request that can still reach it.
#[derive(Clone, Debug)]
pub(crate) struct Table(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    /// The backends of each host, in the order of their next turns.
    routes: HashMap<String, VecDeque<Arc<Backend>>>,
    /// The number of leases of each backend that has any.
    requests: HashMap<Authority, watch::Sender<usize>>,
    confirmed_at: watch::Sender<Instant>,
    is_stale: bool,
    /// Permits for probes. [`Table::supervise`] adds them, so that a router that does not serve does not probe.
    routine_probes: Arc<Semaphore>,
}

/// Counts as one request of a backend until it is dropped.
pub(crate) struct Lease {
    table: Table,
    pub(crate) backend: Arc<Backend>,
    /// The backend's rank when it was chosen.
    pub(crate) rank: Rank,
}

impl Table {
    pub(crate) fn new() -> Self {
        Table(Arc::new(Mutex::new(State {
            routes: HashMap::new(),
            requests: HashMap::new(),
            confirmed_at: watch::Sender::new(Instant::now()),
            is_stale: false,
            routine_probes: Arc::new(Semaphore::new(0)),
        })))
    }

    /// Replaces the backends of a host. A backend that stays keeps its health and its connections.
    pub(crate) fn set(&self, host: &str, addresses: Vec<Authority>) {
        let State { routes, is_stale, routine_probes, .. } = &mut *self.0.lock();
        let backends = routes.entry(normalize(host)).or_default();
        let mut former: HashMap<_, _> =
            backends.drain(..).map(|backend| (backend.address.clone(), backend)).collect();
        for address in addresses {
            backends.push_back(former.remove(&address).unwrap_or_else(|| {
                let backend = Backend::new(address, Arc::clone(routine_probes));
                backend.update(|health| health.set_stale(*is_stale));
                backend
            }));
        }
    }

    pub(crate) fn set_suspects(&self, host: &str, is_suspect: impl Fn(&str) -> bool) {
        for backend in self.0.lock().routes.get(&normalize(host)).into_iter().flatten() {
            backend.update(|health| health.set_suspect(is_suspect(backend.address.as_str())));
        }
    }

    pub(crate) fn remove_host(&self, host: &str) {
        self.0.lock().routes.remove(&normalize(host));
    }

    /// Returns the number of requests of a backend, or `None` if the backend is idle.
    pub(crate) fn requests(&self, backend: &Authority) -> Option<watch::Receiver<usize>> {
        self.0.lock().requests.get(backend).map(watch::Sender::subscribe)
    }

    /// Chooses the host's next backend among those with the best rank.
    pub(crate) fn lease(
        &self,
        host: &str,
        excluded: &HashSet<Authority>,
    ) -> Result<Lease, ProxyError> {
        let host = normalize(host);
        let now = Instant::now();
        let mut state = self.0.lock();
        let backends = state.routes.get_mut(&host).ok_or(ProxyError::NoRoute)?;
        let candidates =
            backends.iter().enumerate().filter(|(_, backend)| !excluded.contains(&backend.address));
        let ranked = candidates.filter_map(|(index, backend)| Some((backend.rank(now)?, index)));
        let first_up = ranked.clone().find(|(rank, _)| *rank == Rank::Up);
        let (rank, index) = first_up.or_else(|| ranked.min()).ok_or(ProxyError::NoBackend)?;
        let backend = Arc::clone(&backends[index]);
        backends.rotate_left(index + 1);
        state.requests.entry(backend.address.clone()).or_default().send_modify(|count| *count += 1);
        Ok(Lease { table: self.clone(), backend, rank })
    }

    pub(crate) fn confirm(&self) {
        self.0.lock().confirmed_at.send_replace(Instant::now());
    }

    pub(crate) fn age(&self) -> Duration {
        self.0.lock().confirmed_at.borrow().elapsed()
    }

    /// Allows routine probes, and marks the table as stale whenever its age exceeds `age_max`.
    pub(crate) async fn supervise(self, age_max: Option<Duration>) -> Infallible {
        self.0.lock().routine_probes.add_permits(ROUTINE_PROBES_MAX);
        let Some(age_max) = age_max else { return std::future::pending().await };
        let mut confirmations = self.0.lock().confirmed_at.subscribe();
        loop {
            self.set_stale(timeout(age_max, confirmations.changed()).await.is_err());
        }
    }

    fn set_stale(&self, is_stale: bool) {
        let mut state = self.0.lock();
        if std::mem::replace(&mut state.is_stale, is_stale) == is_stale {
            return;
        }
        for backend in state.routes.values().flatten() {
            backend.update(|health| health.set_stale(is_stale));
        }
        drop(state);
        match is_stale {
            true => tracing::warn!("the routes may be out of date; probing all backends"),
            false => tracing::info!("the routes are up to date again"),
        }
    }
}

impl Lease {
    /// Makes the following requests prefer other backends for a while.
    pub(crate) fn report_failure(&self) {
        self.backend.update(|health| health.record_failure(Instant::now()));
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut state = self.table.0.lock();
        let Some(requests) = state.requests.get(&self.backend.address) else { return };
        requests.send_modify(|count| *count -= 1);
        if *requests.borrow() == 0 {
            state.requests.remove(&self.backend.address);
        }
    }
}

fn normalize(host: &str) -> String {
    host.trim_end_matches('.').to_ascii_lowercase()
}
