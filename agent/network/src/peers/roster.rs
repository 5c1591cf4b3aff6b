//! The choice of the peers to probe.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use mezzo_types::{ClusterRange, PROBED_PEERS_MAX};

use crate::{Peer, TunnelSettings};

/// Number of peers on each side of this agent, in the ring of all subnets, that are always probed.
/// A closed port thus shows before the first call. Neighbours probe each other, which reveals the
/// direction of a fault.
const NEIGHBOURS_PER_SIDE: usize = 4;

/// The agents of the other machines.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    own_subnet: Ipv4Net,
    by_subnet: BTreeMap<Ipv4Net, Peer>,
    /// One subnet for each machine.
    by_host: BTreeMap<Ipv4Addr, Ipv4Net>,
}

impl Roster {
    pub fn new(tunnel: &TunnelSettings) -> Self {
        Self {
            own_subnet: tunnel.subnet,
            by_subnet: tunnel.remote_peers().map(|peer| (peer.subnet, peer.clone())).collect(),
            by_host: tunnel.remote_peers().map(|peer| (peer.address, peer.subnet)).collect(),
        }
    }

    /// Returns the peer that has this address of a task or a host.
    pub fn owner(&self, address: Ipv4Addr) -> Option<&Peer> {
        let subnet = self.by_host.get(&address).copied().unwrap_or(subnet_of(address));
        self.by_subnet.get(&subnet)
    }

    /// Returns whether some peers are not neighbours.
    pub fn has_distant_peers(&self) -> bool {
        self.by_subnet.len() > 2 * NEIGHBOURS_PER_SIDE
    }

    /// Returns the subnets of the neighbours, and of the owners of as many `addresses` as fit.
    pub fn select(&self, addresses: impl Iterator<Item = Ipv4Addr>) -> BTreeSet<Ipv4Net> {
        let higher = self.by_subnet.range(self.own_subnet..);
        let ring = higher.chain(self.by_subnet.range(..self.own_subnet)).map(|(subnet, _)| *subnet);
        let mut selected = BTreeSet::from_iter(ring.clone().take(NEIGHBOURS_PER_SIDE));
        selected.extend(ring.rev().take(NEIGHBOURS_PER_SIDE));

        for peer in addresses.filter_map(|address| self.owner(address)) {
            if selected.len() == PROBED_PEERS_MAX {
                break;
            }
            selected.insert(peer.subnet);
        }
        selected
    }
}

/// Returns the agent's subnet that would contain `address`.
pub(super) fn subnet_of(address: Ipv4Addr) -> Ipv4Net {
    Ipv4Net::new_assert(address, ClusterRange::SUBNET_PREFIX_LEN).trunc()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(machine: u32) -> Ipv4Addr {
        Ipv4Addr::from_bits(0x0a00_0009 + (machine << 10))
    }

    fn peer(machine: u32) -> Peer {
        let address = Ipv4Addr::from_bits(0xac10_0000 + machine);
        Peer { subnet: subnet_of(task(machine)), address, mtu: 1500, hostname: String::new() }
    }

    #[test]
    fn selects_neighbours_and_used_machines_up_to_limit() {
        let Peer { subnet, address, .. } = peer(1);
        let range = "10.0.0.0/8".parse().unwrap();
        let peers = (0..5000).map(peer).collect();
        let roster = Roster::new(&TunnelSettings { range, subnet, address, port: 4797, peers });
        assert!(roster.has_distant_peers());

        let used = [task(1), task(70), peer(80).address, Ipv4Addr::LOCALHOST];
        let expected = [0, 2, 3, 4, 5, 70, 80, 4997, 4998, 4999].map(|index| peer(index).subnet);
        assert_eq!(roster.select(used.into_iter()), BTreeSet::from(expected));

        let selected = roster.select((100..4000).map(task));
        assert_eq!(selected.len(), PROBED_PEERS_MAX);
        assert!(selected.contains(&peer(0).subnet) && selected.contains(&peer(100).subnet));
    }
}
