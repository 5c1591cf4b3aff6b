//! The machines that new connections should avoid.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::PathFault;
use super::roster::subnet_of;
use crate::Peer;

/// The results of this agent's probes. A machine that is not probed passes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerVerdicts {
    failing_subnets: BTreeSet<Ipv4Net>,
    silent_hosts: BTreeSet<Ipv4Addr>,
}

impl PeerVerdicts {
    /// Records that the probes of `peer` fail.
    pub fn insert(&mut self, peer: &Peer, fault: PathFault) {
        self.failing_subnets.insert(peer.subnet);
        // Connections to a host's port bypass the tunnel, and the other faults prove that the
        // machine runs.
        if fault == PathFault::Silent {
            self.silent_hosts.insert(peer.address);
        }
    }

    /// Returns false if connections to this address of a task or a host would probably hang.
    pub fn passes(&self, backend: Ipv4Addr) -> bool {
        !self.failing_subnets.contains(&subnet_of(backend)) && !self.silent_hosts.contains(&backend)
    }
}
