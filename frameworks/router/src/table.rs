//! The routes, and the number of requests that each backend is serving.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};

use http::uri::Authority;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::limits::FAILURE_PAUSE;
use crate::lock;
use crate::proxy::ProxyError;

/// One lock covers choosing a backend and counting the request. Once a backend is removed, its count therefore
/// includes every request that can still reach it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The backends of each host, in the order of their next turns.
    routes: HashMap<String, VecDeque<Backend>>,
    /// The number of leases of each backend that has any.
    requests: HashMap<Authority, watch::Sender<usize>>,
}

#[derive(Debug)]
struct Backend {
    address: Authority,
    failed_at: Option<Instant>,
}

/// Counts as one request of a backend until it is dropped.
pub(crate) struct Lease {
    table: Table,
    host: String,
    pub(crate) backend: Authority,
}

impl Table {
    pub(crate) fn set(&self, host: &str, addresses: Vec<Authority>) {
        let backends = addresses.into_iter().map(|address| Backend { address, failed_at: None });
        lock(&self.0).routes.insert(normalize(host), backends.collect());
    }

    pub(crate) fn remove_host(&self, host: &str) {
        lock(&self.0).routes.remove(&normalize(host));
    }

    /// Returns the number of requests of a backend, or `None` if the backend is idle.
    pub(crate) fn requests(&self, backend: &Authority) -> Option<watch::Receiver<usize>> {
        lock(&self.0).requests.get(backend).map(watch::Sender::subscribe)
    }

    /// Chooses the host's next backend that has not failed recently, or else the backend with the oldest failure.
    pub(crate) fn lease(&self, host: &str) -> Result<Lease, ProxyError> {
        let host = normalize(host);
        let mut state = lock(&self.0);
        let backends = state.routes.get_mut(&host).ok_or(ProxyError::NoRoute)?;
        let index = backends
            .iter()
            .position(|backend| backend.failed_at.is_none_or(|time| time.elapsed() > FAILURE_PAUSE))
            .or_else(|| (0..backends.len()).min_by_key(|index| backends[*index].failed_at))
            .ok_or(ProxyError::NoBackend)?;
        let backend = backends[index].address.clone();
        backends.rotate_left(index + 1);
        state.requests.entry(backend.clone()).or_default().send_modify(|count| *count += 1);
        Ok(Lease { table: self.clone(), host, backend })
    }
}

impl Lease {
    /// Makes the following requests prefer other backends.
    pub(crate) fn report_failure(&self) {
        let mut state = lock(&self.table.0);
        let mut backends = state.routes.get_mut(&self.host).into_iter().flatten();
        if let Some(backend) = backends.find(|backend| backend.address == self.backend) {
            backend.failed_at = Some(Instant::now());
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut state = lock(&self.table.0);
        let Some(requests) = state.requests.get(&self.backend) else { return };
        requests.send_modify(|count| *count -= 1);
        if *requests.borrow() == 0 {
            state.requests.remove(&self.backend);
        }
    }
}

fn normalize(host: &str) -> String {
    host.trim_end_matches('.').to_ascii_lowercase()
}
