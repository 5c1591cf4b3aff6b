//! The names that have stable addresses. The master announces all of them, so they need no lookup.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::Ipv4Addr;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::watch;

/// The names of one stable address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressNames {
    /// In lower case, and without a final dot. The cluster name comes first. Names within segments
    /// are [keys](mezzo_types::segment_name_key).
    pub names: Vec<String>,
    /// False if the address does not work on this agent. The names then resolve to their instances.
    pub is_translated: bool,
}

/// The table of names with stable addresses. Clones share the table.
#[derive(Debug, Clone, Default)]
pub struct StableNames {
    table: Arc<RwLock<Table>>,
    is_syncing: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct Table {
    by_address: BTreeMap<Ipv4Addr, AddressNames>,
    /// The latest holder of a name comes last. Only names within segments are shared on purpose.
    by_name: HashMap<String, Vec<Ipv4Addr>>,
    without_backends: BTreeSet<Ipv4Addr>,
}

impl StableNames {
    /// Replaces the names of an address, and returns whether that changed the table.
    pub fn insert(&self, address: Ipv4Addr, entry: AddressNames) -> bool {
        let mut table = self.table.write();
        let has_changed = table.remove(address).as_ref() != Some(&entry);
        for name in &entry.names {
            table.by_name.entry(name.clone()).or_default().push(address);
        }
        table.by_address.insert(address, entry);
        has_changed
    }

    /// Removes the names of an address, and returns whether that changed the table.
    pub fn remove(&self, address: Ipv4Addr) -> bool {
        self.table.write().remove(address).is_some()
    }

    /// Records whether an address has backends. After `insert`, it counts as having them.
    pub fn set_has_backends(&self, address: Ipv4Addr, has_backends: bool) {
        let without_backends = &mut self.table.write().without_backends;
        if has_backends {
            without_backends.remove(&address);
        } else {
            without_backends.insert(address);
        }
    }

    /// Returns a copy of the table.
    pub fn entries(&self) -> BTreeMap<Ipv4Addr, AddressNames> {
        self.table.read().by_address.clone()
    }

    /// Tells whether the master is sending its table. Queries for unknown names wait meanwhile.
    pub fn set_syncing(&self, is_syncing: bool) {
        self.is_syncing.send_replace(is_syncing);
    }

    pub(crate) async fn synced(&self) {
        self.is_syncing.subscribe().wait_for(|is_syncing| !is_syncing).await.ok();
    }

    /// Returns the stable address of a name, if the address works on this agent.
    pub(crate) fn address_of(&self, name: &str) -> Option<Ipv4Addr> {
        let table = self.table.read();
        let address = table.by_name.get(name)?.last()?;
        table.by_address.get(address)?.is_translated.then_some(*address)
    }

    /// Returns the cluster names of the addresses that have `name`, if `is_selected` accepts them.
    /// Omits the addresses without backends, unless no address has a backend.
    pub(crate) fn holders(&self, name: &str, is_selected: impl Fn(&str) -> bool) -> Vec<String> {
        let table = self.table.read();
        let mut served = Vec::new();
        let mut unserved = Vec::new();
        for address in table.by_name.get(name).into_iter().flatten() {
            if let Some(holder) = table.by_address.get(address).and_then(|it| it.names.first())
                && is_selected(holder)
            {
                let list = if table.without_backends.contains(address) {
                    &mut unserved
                } else {
                    &mut served
                };
                list.push(holder.clone());
            }
        }
        if served.is_empty() { unserved } else { served }
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.table.read().by_name.contains_key(name)
    }

    /// Returns whether the table has the name or its parent, as it has for the name of an instance.
    pub(crate) fn covers(&self, name: &str) -> bool {
        let table = self.table.read();
        table.by_name.contains_key(name)
            || name.split_once('.').is_some_and(|(_, parent)| table.by_name.contains_key(parent))
    }
}

impl Table {
    fn remove(&mut self, address: Ipv4Addr) -> Option<AddressNames> {
        let entry = self.by_address.remove(&address)?;
        self.without_backends.remove(&address);
        for name in &entry.names {
            let Some(holders) = self.by_name.get_mut(name) else { continue };
            holders.retain(|holder| *holder != address);
            if holders.is_empty() {
                self.by_name.remove(name);
            }
        }
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moved_name_outlives_its_old_address() {
        let table = StableNames::default();
        let [old, new] = [1, 2].map(Ipv4Addr::from_bits);
        let entry = AddressNames { names: vec!["db".to_owned()], is_translated: true };
        assert!(table.insert(old, entry.clone()));
        assert!(!table.insert(old, entry.clone()));
        table.insert(new, entry);
        table.remove(old);
        assert_eq!(table.address_of("db"), Some(new));
        table.remove(new);
        assert!(!table.covers("db"));
    }
}
