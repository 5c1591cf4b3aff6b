//! The stable addresses that this agent's tasks use, without I/O. In a large cluster, they decide
//! which machines the agent probes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use mezzo_proto::internal::v1::StableAddress;

/// Time after its last new connection for which an address counts as used.
const USE_LIFETIME: Duration = Duration::from_secs(3600);
/// Maximum number of backends in the result. Many backends can share a machine.
const USED_BACKENDS_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Usage {
    last_used: BTreeMap<Ipv4Addr, Instant>,
}

impl Usage {
    pub(super) fn record(&mut self, now: Instant, used: Vec<Ipv4Addr>) {
        self.last_used.retain(|_, time| now < *time + USE_LIFETIME);
        self.last_used.extend(used.into_iter().map(|address| (address, now)));
    }

    /// Returns the backends of the used addresses. Small apps come first, because one machine has
    /// a larger part of their connections.
    pub(super) fn backends(&self, announced: &BTreeMap<Ipv4Addr, StableAddress>) -> Vec<Ipv4Addr> {
        let mut used = Vec::from_iter(self.last_used.keys().filter_map(|key| announced.get(key)));
        used.sort_by_key(|entry| entry.ports.iter().map(|list| list.backends.len()).max());
        used.into_iter().flat_map(distinct_backends).take(USED_BACKENDS_MAX).collect()
    }
}

fn distinct_backends(entry: &StableAddress) -> BTreeSet<Ipv4Addr> {
    let lists = entry.ports.iter().flat_map(|list| [&list.backends, &list.unconfirmed]);
    lists.flatten().map(|backend| Ipv4Addr::from_bits(backend.address)).collect()
}

#[cfg(test)]
mod tests {
    use mezzo_proto::internal::v1::{Backend, PortBackends};

    use super::*;

    #[test]
    fn lists_backends_of_recently_used_addresses_with_small_apps_first() {
        let apps = [(1, 10..13), (2, 20..22), (3, 30..31)].map(|(address, tasks)| {
            let backends = tasks.map(|address| Backend { address, port: 0 }).collect();
            let ports = vec![PortBackends { backends, ..PortBackends::default() }; 2];
            (Ipv4Addr::from_bits(address), StableAddress { address, ports, ..Default::default() })
        });
        let announced = BTreeMap::from(apps);
        let start = Instant::now();
        let mut usage = Usage::default();
        let mut connect = |elapsed: Duration, address| {
            usage.record(start + elapsed, vec![Ipv4Addr::from_bits(address)]);
            Vec::from_iter(usage.backends(&announced).into_iter().map(Ipv4Addr::to_bits))
        };

        assert_eq!(connect(Duration::ZERO, 1), [10, 11, 12]);
        assert_eq!(connect(USE_LIFETIME / 2, 2), [20, 21, 10, 11, 12]);
        assert_eq!(connect(USE_LIFETIME, 9), [20, 21]);
    }
}
