//! Port mappings as elements of the sets and maps in `rules.nft`.
//!
//! A map does not hold the container's address, because the kernel would reject a saved ruleset in
//! which a port has another address. It leads to a chain that is named after the port, and the
//! first rule of that chain has the address.

use std::net::{IpAddr, SocketAddr};

use super::Lease;
use crate::nftables::message::{
    Attributes, CHAIN_NAME, RULE_CHAIN, RULE_EXPRESSIONS, SET_ELEMENTS, SET_NAME,
};
use crate::nftables::{Change, expressions};
use crate::{PortMapping, Protocol};

/// A port mapping in one set or map.
pub(super) struct Element {
    set: &'static str,
    mapping: PortMapping,
    /// The container's address and port if the element is in a map.
    target: Option<SocketAddr>,
}

/// Returns the elements for the mappings of `lease`.
pub(super) fn of(lease: &Lease) -> Vec<Element> {
    let mut elements = Vec::new();
    for &mapping in lease.mappings() {
        for address in lease.addresses().map(Some).chain([None]) {
            let set = match (mapping.host_ip, address) {
                (None, None) => "host_ports",
                (None, Some(IpAddr::V4(_))) => "host_ports_v4",
                (None, Some(IpAddr::V6(_))) => "host_ports_v6",
                (Some(IpAddr::V4(_)), None) => "address_ports",
                (Some(IpAddr::V4(_)), Some(IpAddr::V4(_))) => "address_ports_v4",
                (Some(IpAddr::V6(_)), Some(IpAddr::V6(_))) => "address_ports_v6",
                (Some(_), _) => continue,
            };
            let target = address.map(|address| SocketAddr::new(address, mapping.container_port));
            elements.push(Element { set, mapping, target });
        }
    }
    elements
}

impl Element {
    /// Returns the commands for `nft` that have the same effect as [`additions`](Self::additions).
    pub(super) fn script(&self, table: &str) -> String {
        let Self { set, mapping: PortMapping { host_ip, host_port, protocol, .. }, target } = self;
        let address = host_ip.map(|address| format!("{address} . ")).unwrap_or_default();
        let key = format!("{address}{protocol} . {host_port}");
        let Some(target) = target else {
            return format!("add element inet {table} {set} {{ {key} }}\n");
        };

        let chain = self.chain();
        let family = if target.is_ipv4() { "ip" } else { "ip6" };
        format!(
            "add chain inet {table} {chain}\n\
             add rule inet {table} {chain} meta l4proto {protocol} dnat {family} to {target}\n\
             add element inet {table} {set} {{ {key} : goto {chain} }}\n"
        )
    }

    pub(super) fn additions(&self) -> Vec<Change> {
        let Some(target) = self.target else {
            return vec![(libc::NFT_MSG_NEWSETELEM, self.encode(None))];
        };

        let chain = self.chain();
        let rule = Attributes::new()
            .with_text(RULE_CHAIN, &chain)
            .with_list(RULE_EXPRESSIONS, expressions::destination_nat(self.protocol(), target));
        vec![
            (libc::NFT_MSG_NEWCHAIN, Attributes::new().with_text(CHAIN_NAME, &chain)),
            (libc::NFT_MSG_NEWRULE, rule),
            (libc::NFT_MSG_NEWSETELEM, self.encode(Some(&chain))),
        ]
    }

    pub(super) fn deletions(&self) -> Vec<Change> {
        let mut changes = vec![(libc::NFT_MSG_DELSETELEM, self.encode(None))];
        if self.target.is_some() {
            changes.push((
                libc::NFT_MSG_DELCHAIN,
                Attributes::new().with_text(CHAIN_NAME, &self.chain()),
            ));
        }
        changes
    }

    fn chain(&self) -> String {
        let PortMapping { host_ip, host_port, protocol, .. } = self.mapping;
        let address = host_ip.map(|address| format!("_{address}")).unwrap_or_default();
        format!("{}_{protocol}_{host_port}{address}", self.set).replace(['.', ':'], "_")
    }

    fn protocol(&self) -> u8 {
        match self.mapping.protocol {
            Protocol::Tcp => libc::IPPROTO_TCP as u8,
            Protocol::Udp => libc::IPPROTO_UDP as u8,
        }
    }

    /// Encodes the element for netlink, which pads each part of a concatenation to four bytes.
    fn encode(&self, chain: Option<&str>) -> Attributes {
        let [high, low] = self.mapping.host_port.to_be_bytes();
        let mut key = self.mapping.host_ip.map(expressions::octets).unwrap_or_default();
        key.extend([self.protocol(), 0, 0, 0, high, low, 0, 0]);
        Attributes::new()
            .with_text(SET_NAME, self.set)
            .with_list(SET_ELEMENTS, [expressions::set_element(&key, chain)])
    }
}
