//! The faults that agents have found in the tunnel between their machines.
//!
//! To its peers, a dead machine looks like a closed port. So a fault counts only while both agents
//! are *witnesses*: they are in touch with the master, send probes, and have no problem that would
//! explain the fault. The result only informs operators. It changes neither backends nor offers,
//! so an agent cannot take another agent out of service.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::Ipv4Net;
use mezzo_proto::v1::master::BrokenPath;
use mezzo_proto::v1::master::broken_path::Fault;
use mezzo_types::AgentId;

#[derive(Debug)]
pub(crate) struct Witness {
    pub(crate) agent: AgentId,
    pub(crate) hostname: String,
    pub(crate) subnet: Ipv4Net,
    pub(crate) failing_peers: BTreeMap<Ipv4Net, Fault>,
}

#[derive(Debug, Default)]
pub(crate) struct Paths {
    witnesses: BTreeMap<Ipv4Net, Witness>,
    subnets: BTreeMap<AgentId, Ipv4Net>,
    /// The subnets of the peer and of the reporter, for each fault that a witness reports.
    reported: BTreeSet<(Ipv4Net, Ipv4Net)>,
    /// The entries of `reported` whose peer is a witness too.
    broken: BTreeSet<(Ipv4Net, Ipv4Net)>,
}

impl Paths {
    /// Replaces the report of `agent`. `None` means that the agent is no witness now.
    pub(crate) fn set(&mut self, agent: &AgentId, witness: Option<Witness>) {
        if let Some(&subnet) = self.subnets.get(agent) {
            self.remove(subnet);
        }
        let Some(witness) = witness else { return };

        // The agent may have inherited its subnet.
        let subnet = witness.subnet;
        self.remove(subnet);

        self.broken.extend(reports_about(&self.reported, subnet));
        for &peer in witness.failing_peers.keys() {
            self.reported.insert((peer, subnet));
            if self.witnesses.contains_key(&peer) {
                self.broken.insert((peer, subnet));
            }
        }
        self.subnets.insert(agent.clone(), subnet);
        self.witnesses.insert(subnet, witness);
    }

    fn remove(&mut self, subnet: Ipv4Net) {
        let Some(witness) = self.witnesses.remove(&subnet) else { return };
        self.subnets.remove(&witness.agent);

        for peer in witness.failing_peers.into_keys() {
            self.reported.remove(&(peer, subnet));
            self.broken.remove(&(peer, subnet));
        }
        for path in reports_about(&self.reported, subnet) {
            self.broken.remove(path);
        }
    }

    pub(crate) fn broken_count(&self) -> usize {
        self.broken.len()
    }

    pub(crate) fn broken(&self) -> impl Iterator<Item = BrokenPath> {
        self.broken.iter().filter_map(|(peer, reporter)| {
            let reporter = self.witnesses.get(reporter)?;
            Some(BrokenPath {
                reporter: reporter.hostname.clone(),
                peer: self.witnesses.get(peer)?.hostname.clone(),
                fault: (*reporter.failing_peers.get(peer)?).into(),
            })
        })
    }
}

fn reports_about(
    reported: &BTreeSet<(Ipv4Net, Ipv4Net)>,
    peer: Ipv4Net,
) -> impl Iterator<Item = &(Ipv4Net, Ipv4Net)> {
    reported.range((peer, Ipv4Net::default())..).take_while(move |(found, _)| *found == peer)
}
