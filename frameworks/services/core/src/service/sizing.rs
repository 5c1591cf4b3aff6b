//! Fits the reservation and the volume of a node to the sizes of its release.
//!
//! An update reserves the additional resources while the old server runs. The volume grows between
//! the old pod and the new pod. Surplus is freed only after the update, so that a rollback needs no
//! new resources.

use mezzo_toolkit::{Demand, OfferPool, OwnedVolume};

use super::Service;
use super::offers::Offer;
use crate::context::{Context, Services};
use crate::definition::Sizes;
use crate::node::Node;
use crate::plan::Origin;
use crate::pod::TaskRole;
use crate::{Error, launch};

/// Number of attempts to enlarge a volume. The master may refuse, and the node must then start
/// anyway.
const GROWTH_ATTEMPTS_MAX: u32 = 5;

impl Service {
    pub(super) fn applied_sizes(&self, node: &Node, services: &Services) -> Result<Sizes, Error> {
        let (definition, node) = self.as_applied(node);
        let scope = definition.focus(&self.scope_of(&definition, services), &node);
        Ok(definition.sizes(&node, &scope)?)
    }

    pub(super) fn newest_sizes(&self, node: &Node, services: &Services) -> Result<Sizes, Error> {
        let scope = self.definition.focus(&self.scope(services), node);
        Ok(self.definition.sizes(node, &scope)?)
    }

    /// Returns the whole reservation of a node with these sizes.
    pub(super) fn reservation(&self, node: &Node, sizes: &Sizes) -> Demand {
        let ports = node.ports.iter().map(|(name, port)| sizes.fixed_port(name).unwrap_or(*port));
        launch::reservation(launch::pod_demand(self.role(), sizes, ports), sizes)
    }

    /// Returns whether the newest release needs resources that are not yet reserved.
    pub(super) fn needs_more_room(&self, node: &Node, services: &Services) -> Result<bool, Error> {
        let (old, new) = self.applied_and_newest_reservations(node, services)?;
        Ok(self.is_room_missing(node, &old, &new))
    }

    fn applied_and_newest_reservations(
        &self,
        node: &Node,
        services: &Services,
    ) -> Result<(Demand, Demand), Error> {
        let old = self.reservation(node, &self.applied_sizes(node, services)?);
        let new = self.reservation(node, &self.newest_sizes(node, services)?);
        Ok((old, new))
    }

    fn is_room_missing(&self, node: &Node, old: &Demand, new: &Demand) -> bool {
        let ports = Vec::from_iter(node.ports.values().copied());
        let grows = !new.beyond(old, &ports, &owned_volumes(node)).is_empty();
        grows && node.room != Some(self.releases.newest)
    }

    /// Returns whether a step of an update must wait for resources. Notes that the update may leave
    /// a surplus.
    pub(super) fn lacks_room(&mut self, name: &str, cx: &Context) -> Result<bool, Error> {
        let node = &self.nodes[name];
        let (old, new) = self.applied_and_newest_reservations(node, &cx.services)?;
        let is_missing = self.is_room_missing(node, &old, &new);
        if let Some(node) = self.nodes.get_mut(name) {
            node.may_have_surplus |= is_missing || new != old;
        }
        Ok(is_missing)
    }

    /// Returns whether this draft asks for a larger volume than the service `old` has or has asked
    /// for.
    pub fn enlarges_volumes_of(&self, old: &Service) -> bool {
        self.nodes.values().any(|node| {
            let Some(before) = old.nodes.get(&node.name) else { return false };
            let exceeds =
                |size_mb: f64| node.layout.volume_mb > size_mb.max(before.layout.volume_mb);
            node.volume_mb.is_some_and(exceeds)
        })
    }

    /// Reserves the additional resources for the newest release. The next offer confirms the
    /// reservation.
    pub(super) fn reserve_room(
        &mut self,
        name: &str,
        offers: &mut [Offer],
        cx: &Context,
    ) -> Result<(), Error> {
        let node = &self.nodes[name];
        let Some(volume) = &node.volume else { return Ok(()) };
        if has_hook(node) {
            return Ok(());
        }
        let Some(offer) = offers.iter_mut().find(|offer| offer.suits(node, cx)) else {
            return Ok(());
        };

        let extra = self.missing_room(node, &cx.services)?;
        let mut pool = offer.pool.clone();
        let outcome = cx.engine.reservation(&self.owner(), &volume.id).enlarge(&mut pool, &extra);

        let Some(node) = self.nodes.get_mut(name) else { return Ok(()) };
        match outcome {
            Ok(true) => node.room = Some(self.releases.newest),
            Ok(false) => {
                node.may_have_surplus = true;
                offer.commit(pool);
            }
            Err(mismatches) => node.rejections.record(pool.agent(), mismatches),
        }
        Ok(())
    }

    /// Returns the part of the newest release's reservation that the node's server does not use.
    pub(super) fn missing_room(&self, node: &Node, services: &Services) -> Result<Demand, Error> {
        let mut used = Demand::default();
        let mut ports = Vec::new();
        if node.pod.is_some() {
            let sizes = self.applied_sizes(node, services)?;
            used = launch::without_hook(self.reservation(node, &sizes), &sizes);
            ports.extend(node.ports.values());
        }
        let needed = self.reservation(node, &self.newest_sizes(node, services)?);
        Ok(needed.beyond(&used, &ports, &owned_volumes(node)))
    }

    /// Completes the reservation of a node without a pod. Returns whether the offer can start the
    /// next pod.
    pub(super) fn fit_reservation(
        &mut self,
        name: &str,
        offer: &mut Offer,
        cx: &Context,
    ) -> Result<bool, Error> {
        let node = &self.nodes[name];
        let Some(volume) = &node.volume else { return Ok(true) };
        if node.pod.is_some() {
            return Ok(true);
        }

        let reservation = cx.engine.reservation(&self.owner(), &volume.id);
        let sizes = self.applied_sizes(node, &cx.services)?;
        if !self.add_ports(name, &sizes, &offer.pool, cx) {
            return Ok(false);
        }

        let mut demand = self.reservation(&self.nodes[name], &sizes);
        let Some(node) = self.nodes.get_mut(name) else { return Ok(false) };
        let mut pool = offer.pool.clone();
        match reservation.take_grown(&mut pool, &demand) {
            Ok(None) if node.starts.growths < GROWTH_ATTEMPTS_MAX => {
                node.starts.growths += 1;
                offer.commit(pool);
                return Ok(false);
            }
            Err(mismatches) if !node.applied.has_worked => {
                node.rejections.record(pool.agent(), mismatches);
                return Ok(false);
            }
            _ => {}
        }

        demand.volumes.clear();
        // A node that has worked may start with an incomplete reservation. The launch reports a
        // shortage.
        let _ = reservation.enlarge(&mut offer.pool, &demand);
        Ok(true)
    }

    /// Returns whether the node's unused reservation can be cut to the size of one hook.
    pub(super) fn can_free_surplus(&self, node: &Node) -> bool {
        node.may_have_surplus
            && node.is_ready()
            && node.is_confirmed()
            && node.claim.is_none()
            && !has_hook(node)
            && !self.has_plan(Origin::Configuration)
    }

    pub(super) fn free_surplus(
        &mut self,
        name: &str,
        offers: &mut [Offer],
        cx: &Context,
    ) -> Result<(), Error> {
        let node = &self.nodes[name];
        let Some(volume) = &node.volume else { return Ok(()) };
        if !self.can_free_surplus(node) {
            return Ok(());
        }
        let Some(offer) = offers.iter_mut().find(|offer| offer.has_reservation(volume.id)) else {
            return Ok(());
        };

        let spare = Demand {
            role: self.role(),
            ..launch::hook_demand(&self.applied_sizes(node, &cx.services)?)
        };
        let reservation = cx.engine.reservation(&self.owner(), &volume.id);
        let mut pool = offer.pool.clone();
        let has_surplus = pool.take_reserved(&spare, &cx.engine.labels(&volume.id)).is_ok()
            && reservation.has_surplus(&pool);

        if has_surplus && reservation.free_surplus(&mut pool) {
            offer.commit(pool);
        }

        if let Some(node) = self.nodes.get_mut(name) {
            node.may_have_surplus = has_surplus;
            node.room = None;
        }
        Ok(())
    }
}

/// Returns the size of the node's volume, if the offer has that volume.
pub(super) fn offered_volume_mb(node: &Node, pool: &OfferPool) -> Option<f64> {
    node.volume.as_ref()?.id.size_mb(&pool.remaining().to_proto())
}

fn owned_volumes(node: &Node) -> Vec<OwnedVolume> {
    let volume = |size_mb| OwnedVolume { name: launch::DATA.to_owned(), size_mb, root: None };
    Vec::from_iter(node.volume_mb.map(volume))
}

pub(super) fn has_hook(node: &Node) -> bool {
    node.tasks().any(|(_, task)| task.role == TaskRole::Hook)
}
