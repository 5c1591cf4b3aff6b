//! Allocation of addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::subnets::{GATEWAY, Subnets};
use crate::{Attachment, BRIDGE, Dns, Interface, NetworkError, PortMapping};

/// Upper bound of a lease's number, which must fit into the name of a link.
const NUMBER_LIMIT: u32 = 1 << 24;

/// The addresses and mappings of one container.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub(super) subnets: Subnets,
    pub(super) number: u32,
    ports: Vec<PortMapping>,
    /// The mappings that have a host address. In `ports`, an older agent would open them on all addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    address_ports: Vec<PortMapping>,
}

impl Lease {
    /// Returns a lease of the subnet's lowest address, which no container gets.
    pub(super) fn for_probe(subnets: Subnets) -> Self {
        let subnets = Subnets { v6: None, ..subnets };
        Self { subnets, number: 0, ports: Vec::new(), address_ports: Vec::new() }
    }

    pub(super) fn mappings(&self) -> impl Iterator<Item = &PortMapping> {
        self.ports.iter().chain(&self.address_ports)
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.subnets.addresses(self.number)
    }

    pub(crate) fn attachment(&self) -> Attachment {
        let (addresses, ports) = (self.addresses().collect(), self.mappings().copied().collect());
        let gateway = self.subnets.gateway_v4().into();
        Attachment {
            interfaces: vec![Interface {
                network: BRIDGE.to_owned(),
                addresses,
                gateway: Some(gateway),
                ports,
            }],
            dns: Dns { nameservers: vec![gateway], ..Dns::default() },
            api: None,
        }
    }
}

/// The current leases, by number.
#[derive(Default)]
pub(super) struct Pool {
    leases: BTreeMap<u32, Lease>,
    latest: u32,
}

impl Pool {
    /// Leases the next free number in a cycle. An address thus rests for as long as possible, while DNS caches and
    /// connections of its previous owner expire.
    pub(super) fn allocate(
        &mut self,
        subnets: Subnets,
        ports: Vec<PortMapping>,
    ) -> Result<Lease, NetworkError> {
        let (first, end) = (GATEWAY + 1, subnets.v4.hostmask().to_bits().min(NUMBER_LIMIT));
        let next = (self.latest + 1).max(first);
        let number = (next..end).chain(first..end).find(|number| !self.contains(*number));
        let (ports, address_ports) =
            ports.into_iter().partition(|mapping| mapping.host_ip.is_none());
        let lease = Lease {
            subnets,
            number: number.ok_or(NetworkError::PoolExhausted(subnets.v4))?,
            ports,
            address_ports,
        };
        self.insert(lease.clone());
        Ok(lease)
    }

    pub(super) fn insert(&mut self, lease: Lease) {
        self.latest = lease.number;
        self.leases.insert(lease.number, lease);
    }

    pub(super) fn remove(&mut self, number: u32) {
        self.leases.remove(&number);
    }

    pub(super) fn contains(&self, number: u32) -> bool {
        self.leases.contains_key(&number)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    pub(super) fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.leases.values()
    }

    /// Returns the subnets that the leases are in, or `None` without leases.
    pub(super) fn subnets(&self) -> Option<Subnets> {
        self.leases().next().map(|lease| lease.subnets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reuses_freed_address_last() {
        let subnets = Subnets { v4: "10.0.0.0/29".parse().unwrap(), v6: None };
        let mut pool = Pool::default();
        let first = pool.allocate(subnets, Vec::new()).unwrap();
        pool.remove(first.number);
        let leases = std::iter::from_fn(|| pool.allocate(subnets, Vec::new()).ok());
        assert_eq!(Vec::from_iter(leases.map(|lease| lease.number)), [3, 4, 5, 6, 2]);
    }
}
