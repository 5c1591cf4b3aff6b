//! The addresses that count as one client.

use std::net::{IpAddr, Ipv6Addr};

use crate::limits::IPV6_CLIENT_PREFIX;

/// An IPv4 address, or the IPv6 network of a household.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Network(IpAddr);

impl Network {
    pub(crate) fn of(address: IpAddr) -> Self {
        let mask = Ipv6Addr::from_bits(!(u128::MAX >> IPV6_CLIENT_PREFIX));
        match address {
            IpAddr::V4(_) => Network(address),
            IpAddr::V6(address) => Network((address & mask).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_addresses_of_a_household_are_one_client() {
        let network = |address: &str| Network::of(address.parse().unwrap());
        assert_eq!(network("2001:db8::1"), network("2001:db8:0:ff::2"));
        assert_ne!(network("2001:db8::1"), network("2001:db8:0:100::1"));
    }
}
