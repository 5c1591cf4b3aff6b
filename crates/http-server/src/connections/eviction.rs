//! The order in which connections are evicted at the connection limit.

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_access::ConnectionPrincipal;
use tokio::sync::Notify;

/// Connections that can be evicted.
#[derive(Debug, Default)]
pub(crate) struct EvictionQueue {
    /// Connections that were unauthenticated when last checked, oldest first. Empty if
    /// authentication is not required.
    unauthenticated: BTreeMap<u64, (ConnectionPrincipal, Arc<Notify>)>,
    /// Idle connections, longest idle first.
    idle: BTreeMap<u64, Arc<Notify>>,
    last_key: u64,
}

impl EvictionQueue {
    /// Adds a new connection, and returns its key.
    pub(crate) fn add_unauthenticated(
        &mut self,
        principal: &ConnectionPrincipal,
        eviction: &Arc<Notify>,
    ) -> u64 {
        self.last_key += 1;
        self.unauthenticated.insert(self.last_key, (principal.clone(), Arc::clone(eviction)));
        self.last_key
    }

    /// Adds a connection that has no request, and returns its key.
    pub(crate) fn add_idle(&mut self, eviction: &Arc<Notify>) -> u64 {
        self.last_key += 1;
        self.idle.insert(self.last_key, Arc::clone(eviction));
        self.last_key
    }

    pub(crate) fn remove(&mut self, key: u64) {
        self.unauthenticated.remove(&key);
        self.idle.remove(&key);
    }

    /// Removes the next connection to evict, and returns its notifier.
    pub(crate) fn take_first(&mut self) -> Option<Arc<Notify>> {
        while let Some((_, (principal, eviction))) = self.unauthenticated.pop_first() {
            if !principal.is_recorded() {
                return Some(eviction);
            }
        }
        self.take_idle()
    }

    /// Removes the connection that has been idle longest, and returns its notifier.
    pub(crate) fn take_idle(&mut self) -> Option<Arc<Notify>> {
        self.idle.pop_first().map(|(_, eviction)| eviction)
    }

    /// Returns whether at least `count` connections are unauthenticated. May overcount, because
    /// connections that have authenticated are removed only from the front of the queue.
    pub(crate) fn has_unauthenticated(&mut self, count: usize) -> bool {
        while let Some(oldest) = self.unauthenticated.first_entry()
            && oldest.get().0.is_recorded()
        {
            oldest.remove();
        }
        self.unauthenticated.len() >= count
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.unauthenticated.is_empty() && self.idle.is_empty()
    }
}
