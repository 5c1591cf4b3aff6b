//! The address ranges of the bridge network.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use mezzo_types::MIN_ROUTE_PREFIX_LEN;
use serde::{Deserialize, Serialize};

use super::gateway::SLOTS;
use crate::{Config, NetworkError};

/// Ranges for the default subnet. The first range avoids the defaults of Docker, Podman and
/// Kubernetes.
const PRIVATE_RANGES: [Ipv4Net; 3] = [
    Ipv4Net::new_assert(Ipv4Addr::new(10, 208, 0, 0), 12),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 16, 0, 0), 12),
    Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 0, 0), 16),
];

/// Size of the default subnet: 4093 containers.
const DEFAULT_PREFIX_LEN: u8 = 20;

/// Upper bound of a container's number, which must fit into the name of a link.
const NUMBER_LIMIT: u32 = 1 << 24;

/// Number of the host's own addresses.
pub(super) const GATEWAY: u32 = 1;

/// The subnets. A container has the same *number*, the host part of its address, in both.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Subnets {
    pub v4: Ipv4Net,
    pub v6: Option<Ipv6Net>,
}

impl Subnets {
    /// Checks the configured subnets against the host's `routes`, or selects a default. Each slot
    /// has its own candidates, so agents that start at the same time select different subnets.
    pub(super) fn choose(
        config: &Config,
        slot: usize,
        routes: &[IpNet],
    ) -> Result<Self, NetworkError> {
        let default = || find_unused(slot, routes);
        let v4 = config.bridge_subnet.or_else(default).ok_or(NetworkError::NoFreeSubnet)?.trunc();
        let subnets = Self { v4, v6: config.bridge_subnet_v6.map(|subnet| subnet.trunc()) };

        let mut routes = routes.to_vec();
        if let Some(cluster) = config.cluster_subnet_v6() {
            routes.retain(|route| !IpNet::V6(cluster).contains(route));
        }

        // The smallest subnet holds the gateway and one container. IPv6 must have room for every
        // IPv4 number.
        let host_bits = (v4.max_prefix_len() - v4.prefix_len()).max(2);
        for subnet in subnets.iter() {
            let max_prefix_len = subnet.max_prefix_len() - host_bits;
            if subnet.prefix_len() > max_prefix_len {
                return Err(NetworkError::SubnetTooSmall { subnet, max_prefix_len });
            }
            check_unused(subnet, &routes)?;
        }

        Ok(subnets)
    }

    pub(super) fn matches(self, config: &Config) -> bool {
        config.bridge_subnet.is_none_or(|subnet| subnet.trunc() == self.v4)
            && config.bridge_subnet_v6.map(|subnet| subnet.trunc()) == self.v6
    }

    /// Returns the subnets, IPv4 first.
    pub(super) fn iter(self) -> impl Iterator<Item = IpNet> {
        std::iter::once(self.v4.into()).chain(self.v6.map(IpNet::V6))
    }

    /// Returns the addresses with this number, IPv4 first.
    pub(super) fn addresses(self, number: u32) -> impl Iterator<Item = IpAddr> {
        self.iter().map(move |subnet| match subnet.network() {
            IpAddr::V4(network) => (network | Ipv4Addr::from_bits(number)).into(),
            IpAddr::V6(network) => (network | Ipv6Addr::from_bits(number.into())).into(),
        })
    }

    /// Returns the numbers that containers can have.
    pub(super) fn numbers(self) -> Range<u32> {
        GATEWAY + 1..self.v4.hostmask().to_bits().min(NUMBER_LIMIT)
    }

    /// Returns the MTU below which the kernel removes an address family from a link.
    pub(super) fn mtu_min(self) -> u32 {
        if self.v6.is_some() { 1280 } else { 68 }
    }

    pub(super) fn gateway_v4(self) -> Ipv4Addr {
        self.address_v4(GATEWAY)
    }

    pub(super) fn address_v4(self, number: u32) -> Ipv4Addr {
        self.v4.network() | Ipv4Addr::from_bits(number)
    }
}

/// Returns the first default subnet of `slot` that overlaps none of the `routes`.
pub(super) fn find_unused(slot: usize, routes: &[IpNet]) -> Option<Ipv4Net> {
    let all = PRIVATE_RANGES.iter().flat_map(|range| range.subnets(DEFAULT_PREFIX_LEN)).flatten();
    all.skip(slot).step_by(SLOTS).find(|subnet| check_unused((*subnet).into(), routes).is_ok())
}

fn check_unused(subnet: IpNet, routes: &[IpNet]) -> Result<(), NetworkError> {
    let mut specific = routes.iter().filter(|route| route.prefix_len() >= MIN_ROUTE_PREFIX_LEN);
    match specific.find(|route| route.contains(&subnet) || subnet.contains(*route)) {
        Some(&route) => Err(NetworkError::SubnetInUse { subnet, route }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(v4: &str, v6: &str, slot: usize, routes: &[&str]) -> String {
        let config = Config {
            bridge_subnet: v4.parse().ok(),
            bridge_subnet_v6: v6.parse().ok(),
            ..Config::default()
        };
        let routes = Vec::from_iter(routes.iter().map(|route| route.parse().unwrap()));
        Subnets::choose(&config, slot, &routes)
            .map_or_else(|error| error.to_string(), |subnets| subnets.v4.to_string())
    }

    #[test]
    fn default_subnet_avoids_routes_and_other_slots() {
        assert_eq!(choose("", "", 0, &["0.0.0.0/1"]), "10.208.0.0/20");
        assert_eq!(choose("", "", 1, &[]), "10.208.16.0/20");
        assert_eq!(choose("", "", 0, &["10.208.3.4/32"]), "10.212.0.0/20");
        assert_eq!(choose("", "", 0, &["10.0.0.0/8"]), "172.16.0.0/20");
        assert!(
            choose("", "", 0, &["10.0.0.0/8", "172.16.0.0/12", "192.168.1.0/24"])
                .contains("no unused")
        );
    }

    #[test]
    fn rejects_used_and_tiny_subnets() {
        assert_eq!(choose("10.1.0.1/30", "", 0, &[]), "10.1.0.0/30");
        assert!(choose("10.1.0.0/16", "", 0, &["10.1.2.0/24"]).contains("route to 10.1.2.0/24"));
        assert!(choose("10.1.0.0/31", "", 0, &[]).contains("at most 30"));
        assert!(choose("10.1.0.0/24", "fd00::/121", 0, &[]).contains("at most 120"));
    }
}
