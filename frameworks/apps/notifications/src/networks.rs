//! Keeps targets from reaching the servers that only the masters' machines can reach.
//!
//! The shell resolves the host name before each attempt, connects only to the results that are
//! public or allowed, and ignores proxies. A server with a public address is always reachable, even
//! if a firewall opens it only to the masters.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use mezzo_types::AddressScope;
use serde::{Deserialize, Serialize};

use crate::TargetError;

/// Maximum number of allowed networks. Each request gets a copy of the list.
const NETWORKS_MAX: usize = 100;

/// The IPv4 networks outside the internet, apart from those that the standard library knows.
const RESERVED_V4: [Ipv4Net; 6] = [
    // "This network".
    Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 8),
    // Carrier-grade NAT, and many VPNs.
    Ipv4Net::new_assert(Ipv4Addr::new(100, 64, 0, 0), 10),
    // The host of a virtual machine in Azure.
    Ipv4Net::new_assert(Ipv4Addr::new(168, 63, 129, 16), 32),
    // Protocol assignments.
    Ipv4Net::new_assert(Ipv4Addr::new(192, 0, 0, 0), 24),
    // Benchmarks.
    Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 15),
    // Future use.
    Ipv4Net::new_assert(Ipv4Addr::new(240, 0, 0, 0), 4),
];

const GLOBAL_V6: Ipv6Net = v6(0x2000, 0, 3);
/// Teredo and 6to4, which lead to any IPv4 address, and the two networks for documentation.
const RESERVED_V6: [Ipv6Net; 4] =
    [v6(0x2001, 0, 23), v6(0x2002, 0, 16), v6(0x2001, 0xdb8, 32), v6(0x3fff, 0, 20)];
const NAT64: Ipv6Net = v6(0x64, 0xff9b, 96);

const fn v6(first: u16, second: u16, prefix_len: u8) -> Ipv6Net {
    Ipv6Net::new_assert(Ipv6Addr::new(first, second, 0, 0, 0, 0, 0, 0), prefix_len)
}

/// The networks that an administrator has allowed in addition to the public addresses.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct AllowedNetworks(BTreeSet<IpNet>);

impl AllowedNetworks {
    /// Returns whether a request may go to `address`.
    pub fn permits(&self, address: IpAddr) -> bool {
        let is_listed = |address: IpAddr| self.0.iter().any(|network| network.contains(&address));
        let destination = destination_of(address);
        is_public(destination) || is_listed(destination) || is_listed(address)
    }

    pub(crate) fn insert(&mut self, network: &str) -> Result<(), TargetError> {
        let network = parse(network)?;
        if self.0.len() >= NETWORKS_MAX && !self.0.contains(&network) {
            return Err(TargetError::TooManyNetworks(NETWORKS_MAX));
        }
        self.0.insert(network);
        Ok(())
    }

    pub(crate) fn remove(&mut self, network: &str) -> Result<(), TargetError> {
        let network = parse(network)?;
        if self.0.remove(&network) { Ok(()) } else { Err(TargetError::UnknownNetwork(network)) }
    }
}

fn parse(text: &str) -> Result<IpNet, TargetError> {
    let network = text.parse::<IpAddr>().map(IpNet::from).or_else(|_| text.parse());
    Ok(network.map_err(|_| TargetError::Network)?.trunc())
}

/// Replaces an IPv4-mapped address or an address of NAT64 with the IPv4 address in it.
fn destination_of(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(ip) if NAT64.contains(&ip) => {
            let [.., a, b, c, d] = ip.octets();
            [a, b, c, d].into()
        }
        _ => address.to_canonical(),
    }
}

fn is_public(address: IpAddr) -> bool {
    let is_reserved = match address {
        IpAddr::V4(ip) => {
            ip.is_private()
                || ip.is_documentation()
                || RESERVED_V4.iter().any(|network| network.contains(&ip))
        }
        IpAddr::V6(ip) => {
            !GLOBAL_V6.contains(&ip) || RESERVED_V6.iter().any(|network| network.contains(&ip))
        }
    };
    AddressScope::of(address).is_routable() && !is_reserved
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_permits(networks: &AllowedNetworks, expected: bool, addresses: &str) {
        for address in addresses.split_whitespace() {
            assert_eq!(networks.permits(address.parse().unwrap()), expected, "{address}");
        }
    }

    #[test]
    fn permits_only_public_addresses_by_default() {
        let networks = AllowedNetworks::default();
        assert_permits(&networks, true, "1.1.1.1 2606:4700::1 ::ffff:1.1.1.1 64:ff9b::1.1.1.1");
        let others = "127.0.0.2 0.0.0.0 0.1.2.3 10.0.0.1 172.31.0.1 192.168.0.1 169.254.169.254
            100.100.100.200 198.19.0.1 224.0.0.1 255.255.255.255 :: ::1 fd00:ec2::254 fe80::1
            fec0::1 ff02::1 ::10.0.0.1 ::ffff:127.0.0.1 64:ff9b::10.0.0.1 64:ff9b:1::1.1.1.1
            2002:a00:1:: 2001::1";
        assert_permits(&networks, false, others);
    }

    #[test]
    fn permits_an_allowed_network_until_its_removal() {
        let mut networks = AllowedNetworks::default();
        networks.insert("10.0.3.9/24").unwrap();
        assert_permits(&networks, true, "10.0.3.7 ::ffff:10.0.3.7");
        assert_permits(&networks, false, "10.0.4.7");

        assert!(matches!(networks.remove("10.0.3.7"), Err(TargetError::UnknownNetwork(_))));
        networks.remove("10.0.3.0/24").unwrap();
        assert_permits(&networks, false, "10.0.3.7");
    }
}
