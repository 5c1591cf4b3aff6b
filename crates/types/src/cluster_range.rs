//! The address range of the cluster network, and its division into subnets and stable addresses.

use std::fmt;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::str::FromStr;

use ipnet::Ipv4Net;

/// The default UDP port of the tunnel. Some providers use VXLAN's standard port 4789 themselves.
pub const DEFAULT_TUNNEL_PORT: u16 = 4797;
/// The valid ports of the tunnel. Agents drop all other UDP traffic to that port, so it must not be
/// a well-known port, a port for tasks or an ephemeral port.
pub const TUNNEL_PORTS: RangeInclusive<i64> = 1024..=30_999;
/// Maximum number of routes that an agent reports to the master. Only the agent checks its further
/// routes.
pub const REPORTED_ROUTES_MAX: usize = 1024;
/// Maximum number of peers that an agent probes, and can report as failing. Each peer costs a
/// socket, and about two probes a second. Only the master judges the other machines.
pub const PROBED_PEERS_MAX: usize = 128;
/// Maximum number of roles and segments whose task addresses one agent follows. The tenants get
/// shares of this number, and a task beyond its share fails. Each release of an app with segments
/// adds a segment.
pub const FOLLOWED_ROLES_MAX: usize = 1024;
/// The key that an agent follows like a role, to learn the subnets whose agents have reported their
/// tasks to the leader. It sorts before all roles.
pub const REPORTED_SUBNETS: &str = " reported";

/// The sizes of a range. The smallest has room for three machines.
const PREFIX_LENS: RangeInclusive<u8> = 8..=20;
/// Shorter routes act as default routes, such as the `0.0.0.0/1` of a VPN. They do not mark
/// addresses as used.
pub const MIN_ROUTE_PREFIX_LEN: u8 = 8;
/// "This network", loopback, link-local and multicast addresses, and the broadcast address.
const SPECIAL_RANGES: [Ipv4Net; 5] = [
    Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 8),
    Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 4),
    Ipv4Net::new_assert(Ipv4Addr::BROADCAST, 32),
];

/// The range of the cluster network: a subnet for each machine, followed by the stable addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterRange(Ipv4Net);

/// The rule that an address range breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AddressRangeError {
    #[error("must be an IPv4 range, such as {}", ClusterRange::DEFAULT)]
    Syntax,
    #[error("must begin with the first address of the range, as in {0}")]
    HostBits(Ipv4Net),
    #[error("must not overlap {0}, whose addresses have a special meaning")]
    Special(Ipv4Net),
    #[error("must have a prefix length between {} and {}", PREFIX_LENS.start(), PREFIX_LENS.end())]
    Size,
}

impl ClusterRange {
    /// The default range, for 960 machines.
    pub const DEFAULT: Self = Self(Ipv4Net::new_assert(Ipv4Addr::new(10, 192, 0, 0), 12));
    /// The size of each machine's subnet.
    pub const SUBNET_PREFIX_LEN: u8 = 22;

    /// Returns all addresses of the range.
    pub fn addresses(self) -> Ipv4Net {
        self.0
    }

    /// Returns the range of the stable addresses: the last sixteenth, but at most a /16.
    pub fn stable_range(self) -> Ipv4Net {
        Ipv4Net::new_assert(self.0.broadcast(), (self.0.prefix_len() + 4).max(16)).trunc()
    }

    /// Returns the number of subnets.
    pub fn subnet_count(self) -> u32 {
        let addresses = self.stable_range().network().to_bits() - self.0.network().to_bits();
        addresses >> (32 - Self::SUBNET_PREFIX_LEN)
    }

    /// Returns whether a machine with a route to `destination` already uses addresses of the range.
    pub fn conflicts_with(self, destination: Ipv4Net) -> bool {
        route_conflicts(destination, self.0)
    }
}

impl FromStr for ClusterRange {
    type Err = AddressRangeError;

    fn from_str(text: &str) -> Result<Self, AddressRangeError> {
        let range = parse_address_range(text)?;
        if !PREFIX_LENS.contains(&range.prefix_len()) {
            return Err(AddressRangeError::Size);
        }
        Ok(Self(range))
    }
}

impl fmt::Display for ClusterRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Parses a range of unicast addresses in CIDR notation.
///
/// # Errors
/// The text is not such a range.
pub fn parse_address_range(text: &str) -> Result<Ipv4Net, AddressRangeError> {
    let range: Ipv4Net = text.parse().map_err(|_| AddressRangeError::Syntax)?;
    if range != range.trunc() {
        return Err(AddressRangeError::HostBits(range.trunc()));
    }
    match SPECIAL_RANGES.into_iter().find(|special| ranges_overlap(range, *special)) {
        Some(special) => Err(AddressRangeError::Special(special)),
        None => Ok(range),
    }
}

/// Returns whether a machine with a route to `destination` already uses addresses of `range`.
pub fn route_conflicts(destination: Ipv4Net, range: Ipv4Net) -> bool {
    destination.prefix_len() >= MIN_ROUTE_PREFIX_LEN && ranges_overlap(range, destination)
}

/// Returns whether two address ranges have an address in common.
pub fn ranges_overlap(first: Ipv4Net, second: Ipv4Net) -> bool {
    first.contains(&second) || second.contains(&first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn divides_the_range() {
        for (range, stable, subnets) in [
            ("10.0.0.0/8", "10.255.0.0/16", 16_320),
            ("10.192.0.0/12", "10.207.0.0/16", 960),
            ("172.30.0.0/16", "172.30.240.0/20", 60),
            ("192.168.16.0/20", "192.168.31.0/24", 3),
        ] {
            let range: ClusterRange = range.parse().unwrap();
            assert_eq!(range.stable_range().to_string(), stable);
            assert_eq!(range.subnet_count(), subnets);
        }
    }

    #[test]
    fn rejects_unusable_ranges() {
        for text in ["10.0.0.0", "fd00::/16", "10.1.0.0/12", "10.0.0.0/21", "169.0.0.0/8"] {
            assert!(text.parse::<ClusterRange>().is_err(), "{text}");
        }
    }

    #[test]
    fn conflicts_with_wider_and_narrower_routes_but_not_with_default_routes() {
        let conflicts = |route: &str| ClusterRange::DEFAULT.conflicts_with(route.parse().unwrap());
        let routes = ["10.0.0.0/8", "10.200.1.1/32", "0.0.0.0/1", "10.208.0.0/20"];
        assert_eq!(routes.map(conflicts), [true, true, false, false]);
    }
}
