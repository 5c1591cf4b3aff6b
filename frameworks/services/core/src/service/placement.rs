//! Chooses the agent and the ports for a new volume, and reserves them.

use std::time::Duration;

use mezzo_toolkit::{Demand, Mismatch, OfferPool, Placement};
use mezzo_types::{NetworkMode, Ranges, Scalar};

use super::Service;
use super::offers::Offer;
use crate::context::Context;
use crate::definition::Sizes;
use crate::node::{Node, Stage, Volume};
use crate::ports::{Port, PortChooser, unreserved_ports};
use crate::{Error, launch};

/// No new volume goes to an agent whose maintenance begins within this time.
pub(super) const MAINTENANCE_LEAD: Duration = Duration::from_secs(300);

impl Service {
    /// Reserves a new volume on the least crowded agent. If the node has a volume, the new volume
    /// is its replacement.
    pub(super) fn reserve_volume(
        &mut self,
        name: &str,
        offers: &mut [Offer],
        cx: &Context,
    ) -> Result<(), Error> {
        let chooser = self.port_chooser(offers.iter().map(|offer| &offer.pool), cx);
        self.reserve_in_best_offer(name, offers, &chooser, cx)?;
        if self.move_shared_ports(name, offers, &chooser, cx)? {
            self.reserve_in_best_offer(name, offers, &chooser, cx)?;
        }
        Ok(())
    }

    fn reserve_in_best_offer(
        &mut self,
        name: &str,
        offers: &mut [Offer],
        chooser: &PortChooser,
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
                chooser.choose(&sizes.ports, &unreserved_ports(&pool))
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
            self.definition.shared_ports.complete(&node.kind, &sizes.ports, &ports);
            node.ports = ports;
            node.rejections.clear();
            self.serial += 1;
            break;
        }

        self.nodes.insert(name.to_owned(), node);
        Ok(())
    }

    /// Chooses other shared ports if an offer lacks only those ports, and no node of the type has
    /// begun to start. The empty volumes of the type are then reserved again. Returns whether the
    /// ports have changed.
    fn move_shared_ports(
        &mut self,
        name: &str,
        offers: &[Offer],
        chooser: &PortChooser,
        cx: &Context,
    ) -> Result<bool, Error> {
        let node = &self.nodes[name];
        let is_unused = |peer: &Node| peer.is_blank() && peer.claim.is_none() && peer.pod.is_none();
        // The wait for the volumes of the previous change limits the rate of changes.
        if node.volume.is_some()
            || !self.doomed.is_empty()
            || !self.of_type(&node.kind).all(is_unused)
        {
            return Ok(false);
        }

        let mut wanted = self.sizes_for_new_volume(node, cx)?.ports;
        let shared = wanted.values().filter(|port| port.is_shared());
        let old = Vec::from_iter(shared.filter_map(|port| port.number()));
        for port in wanted.values_mut().filter(|port| port.is_shared()) {
            *port = Port::Shared(None);
        }

        let blocked = offers.iter().filter(|offer| {
            let missing = node.rejections.missing_ports(&offer.pool.agent().id);
            missing.is_some_and(|missing| missing.iter().all(|port| old.contains(port)))
        });
        let mut choices = blocked
            .filter_map(|offer| self.ports_in_common_with_peers(node, &offer.pool))
            .map(|free| chooser.choose(&wanted, &free));
        let Some(ports) = choices.find(|ports| ports.len() == wanted.len()) else {
            return Ok(false);
        };

        let kind = node.kind.clone();
        self.definition.shared_ports.set(&kind, &wanted, &ports);
        for peer in self.nodes.values_mut().filter(|peer| peer.kind == kind) {
            self.doomed.extend(peer.volume.take());
            peer.ports.clear();
            peer.free_ports = Ranges::new();
            peer.layout.fixed_ports.retain(|_, number| !old.contains(number));
        }
        self.session.needs_plan = true;
        Ok(true)
    }

    /// Returns the offered ports that are also free on the agents of the node's peers, or `None` if
    /// a peer has the offer's agent.
    fn ports_in_common_with_peers(&self, node: &Node, offer: &OfferPool) -> Option<Ranges> {
        let mut free = unreserved_ports(offer);
        for peer in self.of_type(&node.kind).filter(|peer| peer.volume.is_some()) {
            if peer.agent() == Some(&offer.agent().id) {
                return None;
            }
            free = free.intersection(&peer.free_ports);
        }
        Some(free)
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

        let chooser = self.port_chooser([pool].into_iter(), cx);
        let ports = chooser.choose(&missing, &unreserved_ports(pool));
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

    fn port_chooser<'a>(
        &self,
        offers: impl Iterator<Item = &'a OfferPool>,
        cx: &Context,
    ) -> PortChooser {
        let nodes = cx.services.values().chain([self]).flat_map(|service| service.nodes.values());
        PortChooser::new(nodes.flat_map(|node| node.ports.values().copied()), offers)
    }
}
