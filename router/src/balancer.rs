//! The backends of one route, which take turns.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use http::uri::Authority;
use parking_lot::RwLock;
use tokio::time::Instant;

use crate::backend::Backend;
use crate::error::ProxyError;
use crate::health::Rank;

#[derive(Debug, Default)]
pub(crate) struct Balancer {
    /// The lock covers choosing a backend and counting the request. Once a backend is removed, its
    /// count therefore includes every request that can still reach it.
    backends: RwLock<Vec<Arc<Backend>>>,
    turn: AtomicUsize,
    /// True if a backend had accepted a connection before the latest change of the backends.
    had_served: AtomicBool,
}

/// Counts as one request of a backend until it is dropped.
pub(crate) struct Lease {
    pub(crate) backend: Arc<Backend>,
    /// The backend's rank when it was chosen.
    pub(crate) rank: Rank,
}

impl Balancer {
    pub(crate) fn backends(&self) -> Vec<Arc<Backend>> {
        self.backends.read().clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.backends.read().is_empty()
    }

    /// Returns whether any current or former backend has accepted a connection.
    pub(crate) fn has_served(&self) -> bool {
        self.had_served.load(Relaxed)
            || self.backends.read().iter().any(|backend| backend.has_accepted())
    }

    /// Returns whether backends exist, and all of them should have begun to listen long ago.
    pub(crate) fn is_stuck(&self, now: Instant) -> bool {
        let backends = self.backends.read();
        !backends.is_empty() && backends.iter().all(|backend| backend.is_stuck(now))
    }

    /// Replaces the backends, and calls `create` for each new address.
    pub(crate) fn replace(
        &self,
        addresses: Vec<Authority>,
        mut create: impl FnMut(Authority) -> Arc<Backend>,
    ) {
        self.had_served.store(self.has_served(), Relaxed);

        let mut former: HashMap<_, _> = self
            .backends()
            .into_iter()
            .map(|backend| (backend.address().clone(), backend))
            .collect();
        let keep_or_create = |address| former.remove(&address).unwrap_or_else(|| create(address));
        let backends = addresses.into_iter().map(keep_or_create).collect();
        *self.backends.write() = backends;
        self.turn.store(0, Relaxed);
    }

    pub(crate) fn clear(&self) {
        self.backends.write().clear();
    }

    /// Chooses the next backend among those with the best rank.
    pub(crate) fn lease(
        &self,
        excluded: &HashSet<Authority>,
        now: Instant,
    ) -> Result<Lease, ProxyError> {
        let backends = self.backends.read();
        let turn = self.turn.fetch_add(1, Relaxed);
        let after = |skipped: usize| &backends[turn.wrapping_add(skipped) % backends.len()];

        let mut best: Option<(Rank, usize)> = None;
        for skipped in 0..backends.len() {
            let backend = after(skipped);
            if excluded.contains(backend.address()) {
                continue;
            }
            let Some(rank) = backend.rank(now) else { continue };
            if best.is_none_or(|(best_rank, _)| rank < best_rank) {
                best = Some((rank, skipped));
            }
            if rank == Rank::Up {
                break;
            }
        }

        let (rank, skipped) = best.ok_or(ProxyError::NoBackend)?;
        if skipped > 0 {
            // Otherwise the successor of a dead backend would get two turns.
            self.turn.fetch_add(skipped, Relaxed);
        }

        let backend = Arc::clone(after(skipped));
        backend.endpoint.start_request();
        Ok(Lease { backend, rank })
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
        self.backend.endpoint.end_request();
    }
}
