//! Finds the principal with the most connections, so that no principal can take all connections of
//! a port.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use mezzo_access::{ConnectionPrincipal, Principal};
use tokio::sync::Notify;

/// All connections of a port, grouped by principal. Each connection is stored as a notifier that
/// closes it, under a sequence number that is higher for newer connections.
#[derive(Debug, Default)]
pub(crate) struct Shares {
    /// Connections that are not in `by_principal` yet. Authenticated connections are moved there
    /// only when the server must choose a connection to close.
    unsorted: BTreeMap<u64, (ConnectionPrincipal, Arc<Notify>)>,
    by_principal: HashMap<Principal, BTreeMap<u64, Arc<Notify>>>,
    last_key: u64,
}

impl Shares {
    /// Adds a connection, and returns its key.
    pub(crate) fn add(
        &mut self,
        connection_principal: &ConnectionPrincipal,
        close: &Arc<Notify>,
    ) -> u64 {
        self.last_key += 1;
        self.unsorted.insert(self.last_key, (connection_principal.clone(), Arc::clone(close)));
        self.last_key
    }

    pub(crate) fn remove(&mut self, key: u64, connection_principal: &ConnectionPrincipal) {
        if self.unsorted.remove(&key).is_none()
            && let Some(principal) = connection_principal.principal()
            && let Some(connections) = self.by_principal.get_mut(principal)
        {
            connections.remove(&key);
            if connections.is_empty() {
                self.by_principal.remove(principal);
            }
        }
    }

    /// Removes the newest connection of the principal with the most connections, if that principal
    /// has more than `protected` connections.
    pub(crate) fn take_from_largest(&mut self, protected: usize) -> Option<Arc<Notify>> {
        self.unsorted.retain(|key, (connection_principal, close)| {
            let Some(principal) = connection_principal.principal() else { return true };
            self.by_principal.entry(principal.clone()).or_default().insert(*key, Arc::clone(close));
            false
        });

        let largest = self.by_principal.values_mut().max_by_key(|connections| connections.len())?;
        if largest.len() <= protected {
            return None;
        }
        largest.pop_last().map(|(_, close)| close)
    }
}
