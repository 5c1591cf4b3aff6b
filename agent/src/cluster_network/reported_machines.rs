//! The machines whose tasks restored masters know.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use mezzo_agent_network::Ipv4Net;
use mezzo_proto::internal::v1::WatchResponse;
use mezzo_types::{ClusterRange, REPORTED_SUBNETS};

use super::kept_address::Place;

const SUBNET_MASK: u32 = u32::MAX << (32 - ClusterRange::SUBNET_PREFIX_LEN);

/// Identifies a machine by the first address of its subnet, and for host ports by its own address.
#[derive(Debug, Default)]
pub(super) struct ReportedMachines {
    /// The machines that have reported their tasks since the restore, or were removed.
    reported: BTreeSet<u32>,
    peers: BTreeSet<u32>,
    is_network_on: bool,
    /// `None` for a local network.
    range: Option<Ipv4Net>,
    /// True if the machines that the masters lack count as lost.
    is_overdue: bool,
}

impl ReportedMachines {
    pub(super) fn new(reported: BTreeSet<u32>) -> Self {
        Self { reported, ..Self::default() }
    }

    pub(super) fn subnets(&self) -> &BTreeSet<u32> {
        &self.reported
    }

    pub(super) fn is_network_on(&self) -> bool {
        self.is_network_on
    }

    /// Returns whether the response may have changed the results of [`covers`](Self::covers).
    pub(super) fn apply(&mut self, response: &WatchResponse, is_overdue: bool) -> bool {
        let before = (self.reported.len(), self.peers.len(), self.is_overdue);
        if let Some(membership) = &response.membership {
            self.is_network_on = membership.settings.is_some();
            self.range = membership.settings.as_ref().and_then(|it| it.range.parse().ok());
        }
        self.is_overdue = is_overdue && self.is_network_on;

        self.peers.extend(response.peers.iter().filter_map(|peer| first_address(&peer.subnet)));
        for subnet in response.removed_peers.iter().filter_map(|subnet| first_address(subnet)) {
            self.peers.remove(&subnet);
            self.reported.insert(subnet);
        }
        for update in response.roles.iter().filter(|update| update.role == REPORTED_SUBNETS) {
            self.reported.extend(&update.added);
        }

        response.membership.is_some()
            || before != (self.reported.len(), self.peers.len(), self.is_overdue)
    }

    /// Returns whether the masters' word on `address` is newer than their backup.
    pub(super) fn covers(&self, address: u32) -> bool {
        let subnet = address & SUBNET_MASK;
        let is_in_subnet = self.range.is_some_and(|it| it.contains(&Ipv4Addr::from_bits(address)));
        self.reported.contains(&subnet)
            || (self.is_network_on && !is_in_subnet)
            || (self.is_overdue && !self.peers.contains(&subnet))
    }

    /// Returns whether the masters' word on a backend is newer than their backup.
    pub(super) fn covers_place(&self, place: Place) -> bool {
        match place {
            Place::Own(address) => self.covers(address),
            Place::HostPort { host, .. } => self.reported.contains(&host),
        }
    }

    pub(super) fn covers_all(&self) -> bool {
        self.is_overdue && self.peers.is_subset(&self.reported)
    }
}

fn first_address(subnet: &str) -> Option<u32> {
    Some(subnet.parse::<Ipv4Net>().ok()?.network().to_bits())
}
