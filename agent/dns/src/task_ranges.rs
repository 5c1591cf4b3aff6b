//! The address ranges of the agent's built-in networks.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use ipnet::Ipv4Net;
use parking_lot::RwLock;

/// The ranges of each network, by the network's name. No outside resolver knows their addresses,
/// so the server answers the reverse lookups itself. Clones share the table.
#[derive(Debug, Clone, Default)]
pub struct TaskRanges(Arc<RwLock<BTreeMap<String, Vec<Ipv4Net>>>>);

impl TaskRanges {
    pub fn insert(&self, network: String, ranges: Vec<Ipv4Net>) {
        self.0.write().insert(network, ranges);
    }

    pub fn remove(&self, network: &str) {
        self.0.write().remove(network);
    }

    pub(crate) fn contains(&self, address: Ipv4Addr) -> bool {
        self.0.read().values().flatten().any(|range| range.contains(&address))
    }
}
