//! The addresses of backends. All routes to an address share its connections and its count of
//! requests.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Weak};

use http::uri::Authority;
use tokio::sync::Notify;

#[derive(Debug)]
pub(crate) struct Endpoint {
    /// Never reused, so the next app on this address inherits no pooled connection.
    pub(crate) id: u64,
    pub(crate) address: Authority,
    requests: AtomicUsize,
    became_idle: Notify,
}

/// The endpoints that a route or a request uses.
#[derive(Debug, Default)]
pub(crate) struct Endpoints {
    by_address: HashMap<Authority, Weak<Endpoint>>,
    last_id: u64,
    /// Size of the map at which the unused entries are removed.
    sweep_at: usize,
}

impl Endpoint {
    pub(crate) fn start_request(&self) {
        self.requests.fetch_add(1, SeqCst);
    }

    pub(crate) fn end_request(&self) {
        if self.requests.fetch_sub(1, SeqCst) == 1 {
            self.became_idle.notify_waiters();
        }
    }

    pub(crate) async fn idle(&self) {
        loop {
            let became_idle = self.became_idle.notified();
            if self.requests.load(SeqCst) == 0 {
                return;
            }
            became_idle.await;
        }
    }
}

impl Endpoints {
    pub(crate) fn get(&self, address: &Authority) -> Option<Arc<Endpoint>> {
        self.by_address.get(address)?.upgrade()
    }

    /// Returns the endpoint of an address, and creates it if necessary.
    pub(crate) fn intern(&mut self, address: Authority) -> Arc<Endpoint> {
        if let Some(endpoint) = self.get(&address) {
            return endpoint;
        }

        if self.by_address.len() >= self.sweep_at {
            self.by_address.retain(|_, endpoint| endpoint.strong_count() > 0);
            self.sweep_at = 2 * self.by_address.len();
        }

        self.last_id += 1;
        let endpoint = Arc::new(Endpoint {
            id: self.last_id,
            address: address.clone(),
            requests: AtomicUsize::new(0),
            became_idle: Notify::new(),
        });
        self.by_address.insert(address, Arc::downgrade(&endpoint));
        endpoint
    }
}
