//! Allocation of addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::subnets::Subnets;
use crate::{Access, Attachment, BRIDGE, CLUSTER, Dns, Interface, NetworkError, PortMapping};

/// The addresses and mappings of one container.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub(super) subnets: Subnets,
    pub(super) number: u32,
    ports: Vec<PortMapping>,
    /// The mappings that have a host address. Those in `ports` are open on all addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    address_ports: Vec<PortMapping>,
    /// `None` on the bridge network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) access: Option<Access>,
    /// Index of the container's link, if the link has the filter of the fast path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) fast_link: Option<u32>,
}

impl Lease {
    /// Returns a lease of the subnet's lowest address, which no container gets.
    pub(super) fn for_probe(subnets: Subnets) -> Self {
        let subnets = Subnets { v6: None, ..subnets };
        Self {
            subnets,
            number: 0,
            ports: Vec::new(),
            address_ports: Vec::new(),
            access: None,
            fast_link: None,
        }
    }

    pub(super) fn mappings(&self) -> impl Iterator<Item = &PortMapping> {
        self.ports.iter().chain(&self.address_ports)
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.subnets.addresses(self.number)
    }

    /// Returns `None` on the bridge network.
    pub(crate) fn role(&self) -> Option<&str> {
        self.access.as_ref().map(|access| access.role.as_str())
    }

    pub(crate) fn attachment(&self) -> Attachment {
        let gateway = self.subnets.gateway_v4().into();
        let is_cluster = self.access.is_some();
        let Access { segments, is_internal, .. } = self.access.clone().unwrap_or_default();
        Attachment {
            interfaces: vec![Interface {
                network: if is_cluster { CLUSTER } else { BRIDGE }.to_owned(),
                addresses: self.addresses().collect(),
                gateway: Some(gateway),
                ports: self.mappings().copied().collect(),
                is_cluster,
                segments,
                is_internal,
            }],
            dns: Dns { nameservers: vec![gateway], ..Dns::default() },
            ..Attachment::default()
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
    /// Leases the next free number in a cycle. An address thus rests for as long as possible, while
    /// DNS caches and connections of its previous owner expire.
    pub(super) fn allocate(
        &mut self,
        subnets: Subnets,
        ports: Vec<PortMapping>,
    ) -> Result<Lease, NetworkError> {
        let all = subnets.numbers();
        let next = (self.latest + 1).max(all.start);
        let number = (next..all.end).chain(all).find(|number| !self.contains(*number));
        Ok(self.lease(subnets, number.ok_or(NetworkError::PoolExhausted(subnets.v4))?, ports, None))
    }

    /// Leases `number`, which must be free.
    pub(super) fn lease(
        &mut self,
        subnets: Subnets,
        number: u32,
        ports: Vec<PortMapping>,
        access: Option<Access>,
    ) -> Lease {
        let (ports, address_ports) =
            ports.into_iter().partition(|mapping| mapping.host_ip.is_none());
        let lease = Lease { subnets, number, ports, address_ports, access, fast_link: None };
        self.insert(lease.clone());
        lease
    }

    pub(super) fn insert(&mut self, lease: Lease) {
        self.latest = lease.number;
        self.leases.insert(lease.number, lease);
    }

    pub(super) fn remove(&mut self, number: u32) {
        self.leases.remove(&number);
    }

    /// Stores a change of `lease`, which is in the pool.
    pub(super) fn update(&mut self, lease: &Lease) {
        self.leases.insert(lease.number, lease.clone());
    }

    pub(super) fn get(&self, number: u32) -> Option<&Lease> {
        self.leases.get(&number)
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

    pub(super) fn accesses(&self) -> impl Iterator<Item = &Access> {
        self.leases().filter_map(|lease| lease.access.as_ref())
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
