//! Chooses the agent and the ports for a new volume, and reserves them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_toolkit::{Demand, Mismatch, OfferPool, Placement};
use mezzo_types::{NetworkMode, Scalar};

use super::Service;
use super::offers::Offer;
use crate::context::Context;
use crate::definition::Sizes;
use crate::node::{Node, Stage, Volume};
use crate::{Error, launch};

/// No new volume goes to an agent whose maintenance begins within this time.
pub(super) const MAINTENANCE_LEAD: Duration = Duration::from_secs(300);

type Ports = BTreeMap<String, u16>;

impl Service {
    /// Reserves a new volume on the least crowded agent. If the node has a volume, the new volume
    /// is its replacement.
    pub(super) fn reserve_volume(
        &mut self,
        name: &str,
        offers: &mut [Offer],
        cx: &Context,
    ) -> Result<(), Error> {
        let mut node = self.nodes[name].clone();
        let sizes = self.sizes_for_new_volume(&node, cx)?;
        let placement = self.placement(&node)?;
        self.rank_offers(offers, &node, &placement);

        let id = self.definition.id.volume(self.serial + 1);
        for offer in offers.iter_mut().filter(|offer| offer.has_capacity()) {
            let mut pool = offer.pool.clone();
            let agent = pool.agent().as_ref().clone();
            let ports = if node.ports.is_empty() {
                choose_ports(&sizes.ports, &pool, &self.taken_ports(cx))
            } else {
                node.ports.clone()
            };

            let count = self.definition.count(self.definition.type_of(&node));
            let mut mismatches = placement.check(&agent, count as u32);
            mismatches.extend(pool.check_maintenance(cx.now, MAINTENANCE_LEAD));
            mismatches.extend(cx.engine.conditions().check(&agent.id, &NetworkMode::Host));
            if node.ports.is_empty() && ports.len() < sizes.ports.len() {
                let needed = sizes.ports.len() as u64;
                mismatches.push(Mismatch::Ports { needed, offered: ports.len() as u64 });
            }

            if mismatches.is_empty() {
                let pod = launch::pod_demand(self.role(), &sizes, ports.values().copied());
                // On its own agent, the node takes its ports and other resources along when it has
                // stopped.
                let demand = if node.agent() == Some(&agent.id) {
                    Demand { role: pod.role, volumes: pod.volumes, ..Demand::default() }
                } else {
                    launch::reservation(pod, &sizes)
                };
                let reservation = cx.engine.reservation(&self.owner(), &id);
                mismatches = reservation.create(&mut pool, &demand).err().unwrap_or_default();
            }
            if !mismatches.is_empty() {
                node.rejections.record(&agent, mismatches);
                continue;
            }

            offer.commit(pool);
            let slot = if node.volume.is_some() { &mut node.replacement } else { &mut node.volume };
            *slot = Some(Volume { id, agent, stage: Stage::Requested, is_lost: false });
            node.ports = ports;
            node.rejections.clear();
            self.serial += 1;
            break;
        }

        self.nodes.insert(name.to_owned(), node);
        Ok(())
    }

    /// Chooses the ports that an update has added. Returns false if the offer has too few ports.
    pub(super) fn add_ports(
        &mut self,
        name: &str,
        sizes: &Sizes,
        pool: &OfferPool,
        cx: &Context,
    ) -> bool {
        let mut missing = sizes.ports.clone();
        missing.retain(|port, _| !self.nodes[name].ports.contains_key(port));
        if missing.is_empty() {
            return true;
        }

        let ports = choose_ports(&missing, pool, &self.taken_ports(cx));
        let Some(node) = self.nodes.get_mut(name) else { return false };
        if ports.len() < missing.len() {
            let mismatch =
                Mismatch::Ports { needed: missing.len() as u64, offered: ports.len() as u64 };
            node.rejections.record(pool.agent(), vec![mismatch]);
            return false;
        }
        node.ports.extend(ports);
        true
    }

    /// A replacement can move a node to an agent that has room for an update. No replacement is
    /// smaller than the data.
    pub(super) fn sizes_for_new_volume(&self, node: &Node, cx: &Context) -> Result<Sizes, Error> {
        let mut sizes = if node.volume.is_some() && !self.releases.is_cancelled {
            self.newest_sizes(node, &cx.services)?
        } else {
            self.applied_sizes(node, &cx.services)?
        };

        let old_mb = node.volume_mb.and_then(|size_mb| Scalar::from_f64(size_mb).ok());
        if let Some(old_mb) = old_mb
            && !node.is_blank()
        {
            sizes.volume_mb = sizes.volume_mb.max(old_mb);
        }
        Ok(sizes)
    }

    /// Returns the node's constraints, with the agents of its peers.
    pub(super) fn placement(&self, node: &Node) -> Result<Placement, Error> {
        let mut placement = Placement::new(self.definition.constraints(node)?);
        for peer in self.of_type(&node.kind).filter(|peer| peer.name != node.name) {
            for volume in peer.volume.iter().chain(&peer.replacement) {
                placement.add(&volume.agent);
            }
        }
        Ok(placement)
    }

    /// Puts the best offer first. The agents of the node's other volumes come last.
    fn rank_offers(&self, offers: &mut [Offer], node: &Node, placement: &Placement) {
        offers.sort_by_cached_key(|offer| {
            let agent = offer.pool.agent();
            let was_here =
                node.retired.iter().chain(&node.volume).any(|old| old.agent.id == agent.id);
            let neighbours = self.nodes.values().filter(|other| other.agent() == Some(&agent.id));
            (was_here, placement.crowding(agent), neighbours.count())
        });
    }

    /// Returns the ports of the nodes of all services.
    fn taken_ports(&self, cx: &Context) -> BTreeSet<u16> {
        let nodes = cx.services.values().chain([self]).flat_map(|service| service.nodes.values());
        nodes.flat_map(|node| node.ports.values().copied()).collect()
    }
}

/// A replacement needs the same ports on another agent. So this prefers ports that no other node
/// has `taken`, and begins with the highest port, whereas other frameworks begin with the lowest.
fn choose_ports(
    wanted: &BTreeMap<String, Option<u16>>,
    pool: &OfferPool,
    taken: &BTreeSet<u16>,
) -> Ports {
    let unreserved =
        pool.remaining().filter(|resource| resource.reservation_role() != Some(pool.role()));
    let ranges = Vec::from_iter(unreserved.ports().iter());
    let offered = ranges.iter().rev().flat_map(|(first, last)| {
        let last = u64::from(u16::MAX).min(*last);
        (*first..=last).rev().map(|port| port as u16)
    });
    let free = offered.filter(|port| !wanted.values().any(|fixed| *fixed == Some(*port)));
    let preferred = free.clone().filter(|port| !taken.contains(port));
    let mut candidates = preferred.chain(free.filter(|port| taken.contains(port)));

    let mut ports = Ports::new();
    for (name, fixed) in wanted {
        if let Some(port) = fixed.or_else(|| candidates.next()) {
            ports.insert(name.clone(), port);
        }
    }
    ports
}
