//! Tells the addresses that identify a machine from those whose meaning depends on the caller.

use std::net::IpAddr;

/// The machines from which an IP address leads to the same host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressScope {
    /// A public or private unicast address.
    Routable,
    /// Leads each caller to its own machine.
    Loopback,
    /// A link-local, unspecified, multicast or broadcast address. Clouds serve each machine's
    /// credentials at a link-local address.
    Special,
}

impl AddressScope {
    /// Classifies an address. An IPv4-mapped address counts as its IPv4 address.
    pub fn of(address: IpAddr) -> Self {
        match address.to_canonical() {
            ip if ip.is_loopback() => Self::Loopback,
            ip if ip.is_unspecified() || ip.is_multicast() => Self::Special,
            IpAddr::V4(ip) if ip.is_link_local() || ip.is_broadcast() => Self::Special,
            IpAddr::V6(ip) if ip.is_unicast_link_local() => Self::Special,
            _ => Self::Routable,
        }
    }

    /// Returns whether other machines may be sent to such an address.
    pub fn is_routable(self) -> bool {
        self == Self::Routable
    }

    /// Returns whether an agent or a task may have such an address.
    pub fn is_allowed(self, is_cluster_on_loopback: bool) -> bool {
        self.is_routable() || (self == Self::Loopback && is_cluster_on_loopback)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_all_forms_of_an_address() {
        for (scope, addresses) in [
            (AddressScope::Routable, "10.0.0.1 ::ffff:192.0.2.1 fd00::1"),
            (AddressScope::Loopback, "127.0.0.1 127.9.9.9 ::1 ::ffff:127.0.0.1"),
            (AddressScope::Special, "169.254.169.254 ::ffff:169.254.0.1 fe80::1"),
            (AddressScope::Special, "0.0.0.0 :: ::ffff:0.0.0.0 224.0.0.1 ff02::1 255.255.255.255"),
        ] {
            for address in addresses.split(' ') {
                assert_eq!(AddressScope::of(address.parse().unwrap()), scope, "{address}");
            }
        }
    }
}
