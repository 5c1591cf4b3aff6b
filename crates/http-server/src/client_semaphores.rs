//! Limits on the concurrent requests of each client, so that one client cannot delay all other clients.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::sync::Semaphore;

use crate::connections::connection_limiter::lock;

/// One semaphore per client, such as a principal or a framework, each with the same number of permits.
#[derive(Debug)]
pub struct ClientSemaphores<K> {
    permits: usize,
    by_client: Mutex<BTreeMap<K, Arc<Semaphore>>>,
}

impl<K: Ord> ClientSemaphores<K> {
    /// Creates a table that gives each client `permits` permits.
    pub fn new(permits: usize) -> Self {
        Self { permits, by_client: Mutex::default() }
    }

    /// Returns the client's semaphore, which is created on first use.
    pub fn for_client(&self, client: K) -> Arc<Semaphore> {
        let mut by_client = lock(&self.by_client);
        if !by_client.contains_key(&client) {
            // Limit the table's size: drop the semaphores that are neither held nor awaited.
            by_client.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
        }
        let semaphore = by_client.entry(client);
        Arc::clone(semaphore.or_insert_with(|| Arc::new(Semaphore::new(self.permits))))
    }
}
