//! Decides which addresses belong to the machine that sends a request, without I/O.
//!
//! Routers and other agents connect to an agent's address. With a false address, the holder of an
//! agent token could publish any internal server. The masters cannot tell who owns a name, so such
//! a token still gets a certificate for any web site.
//!
//! # Known risks
//! - A certificate from before a move stays valid until it expires. A machine that can intercept
//!   the packets for its old address can pose as that address's server until then.
//! - The owner of a name can change its address after the join. Routers use an agent's name only
//!   for instances that the scheduler has adopted.
//! - An agent without a record, such as after a restore, can claim any routable address that no
//!   other machine has.
//! - The masters do not know the ranges of CNI networks, so an agent can report any routable
//!   address for a task there. Routers use it only for a port without a host port.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use mezzo_types::AddressScope;

use crate::error::{AuthorityError, Result};

/// The leader's own observations about a machine, as opposed to the machine's claims.
#[derive(Debug)]
pub struct Evidence {
    /// The source address of the connection. The TLS handshake proves that the machine receives the
    /// packets for this address.
    source: IpAddr,
    is_cluster_on_loopback: bool,
    /// The addresses of the machine's host names, according to the leader's resolver.
    resolved: BTreeMap<String, Vec<IpAddr>>,
}

impl Evidence {
    /// Describes a connection from `source` to the address `master`.
    pub fn new(source: IpAddr, master: IpAddr) -> Self {
        Self {
            source: source.to_canonical(),
            is_cluster_on_loopback: AddressScope::of(master) == AddressScope::Loopback,
            resolved: BTreeMap::new(),
        }
    }

    /// Adds the addresses of names, except for link-local IPv6 addresses. Every interface has such
    /// an address, and mDNS and LLMNR return it along with the routable addresses.
    pub(crate) fn with_resolved(self, mut resolved: BTreeMap<String, Vec<IpAddr>>) -> Self {
        for addresses in resolved.values_mut() {
            addresses
                .retain(|address| !matches!(address, IpAddr::V6(ip) if ip.is_unicast_link_local()));
        }
        Self { resolved, ..self }
    }

    pub(crate) fn source(&self) -> IpAddr {
        self.source
    }

    /// Returns whether any agent of this cluster may have `address`.
    pub(crate) fn allows(&self, address: IpAddr) -> bool {
        AddressScope::of(address).is_allowed(self.is_cluster_on_loopback)
    }

    /// Returns whether the connection shows that the machine has `address`.
    pub(crate) fn proves(&self, address: IpAddr) -> bool {
        address == self.source || (address.is_loopback() && self.is_cluster_on_loopback)
    }

    /// Checks that an agent's certificate may contain `host`. `vouched` are the networks that an
    /// administrator has put into the token.
    pub(crate) fn check_new_host(&self, host: &str, vouched: &[IpNet]) -> Result<()> {
        let addresses = match host.parse::<IpAddr>() {
            Ok(address) => vec![address],
            Err(_) => self.resolved.get(host).cloned().unwrap_or_default(),
        };
        let host = host.to_owned();
        if let Some(&address) = addresses.iter().find(|address| !self.allows(**address)) {
            return Err(AuthorityError::NotRoutable { host, address });
        }

        // A new machine may not be in DNS yet, and a connection proves only one address of a name
        // that has both IPv4 and IPv6.
        let is_own = |address: &IpAddr| {
            self.proves(*address) || vouched.iter().any(|network| network.contains(address))
        };
        if let Some(&address) = addresses.first()
            && !addresses.iter().any(is_own)
        {
            let network = address.into();
            return Err(AuthorityError::Unproven { host, network, peer: self.source });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::AuthorityError::{NotRoutable, Unproven};

    fn connection(source: &str, master: &str) -> Evidence {
        Evidence::new(source.parse().unwrap(), master.parse().unwrap())
    }

    #[test]
    fn name_must_lead_to_the_machine() {
        let check = |addresses: &[&str]| {
            let addresses = addresses.iter().map(|address| address.parse().unwrap()).collect();
            let evidence = connection("::ffff:10.0.0.2", "10.0.0.1");
            evidence.with_resolved([("a".to_owned(), addresses)].into()).check_new_host("a", &[])
        };

        check(&[]).unwrap();
        check(&["fd00::2", "10.0.0.2"]).unwrap();
        check(&["fe80::2", "10.0.0.2"]).unwrap();
        assert!(matches!(check(&["10.0.0.1"]), Err(Unproven { .. })));
        assert!(matches!(check(&["10.0.0.2", "::1"]), Err(NotRoutable { .. })));
    }

    #[test]
    fn neither_token_nor_source_makes_an_address_routable() {
        let everything = ["0.0.0.0/0".parse().unwrap()];
        for host in ["127.0.0.1", "169.254.169.254", "0.0.0.0"] {
            let checked = connection(host, "10.0.0.1").check_new_host(host, &everything);
            assert!(matches!(checked, Err(NotRoutable { .. })), "{host}");
        }
    }

    #[test]
    fn cluster_on_loopback_accepts_loopback() {
        connection("127.0.0.1", "127.0.0.1").check_new_host("127.0.0.2", &[]).unwrap();
    }
}
