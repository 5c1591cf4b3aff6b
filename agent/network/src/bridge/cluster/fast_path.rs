//! Decides which packets eBPF forwards (`docs/develop/decisions.md`).
//!
//! Only containers without a filter and without bandwidth limits get a hop, and only peers without
//! a fence, so the fast path has no policy of its own. A packet needs the hops of both its
//! addresses, so both directions of a flow take the same path.
//!
//! The host still handles mapped ports, other networks, IPv6, fragments, and packets with IP
//! options, an expired TTL or a size above the MTU. It handles all packets from the agent's end
//! until the agent has reached a master again; open connections continue.
//!
//! `tcpdump` on a container's link misses the packets of the fast path, so run it inside the
//! namespace. A container that gets a filter while it runs has untracked connections. Those with a
//! denied peer pause until the container itself sends a packet.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use mezzo_agent_accounting::{Forwarder, Hop};

use super::Tunnel;
use super::quarantine::Fence;
use crate::ClusterSettings;
use crate::bridge::conntrack::Conntrack;
use crate::bridge::gateway::Gateway;
use crate::bridge::ingress::IngressBlock;
use crate::bridge::pool::{Lease, Pool};
use crate::bridge::veth;
use crate::links::Links;

pub(in crate::bridge) struct FastPath {
    gateway: Gateway,
    /// False after any failure, because outdated hops could bypass a filter.
    is_enabled: bool,
    /// `None` until the first update.
    forwarder: Option<Forwarder>,
    /// The content of the forwarder's map.
    hops: BTreeMap<Ipv4Net, Hop>,
}

impl FastPath {
    pub fn new(gateway: Gateway, is_enabled: bool) -> Self {
        Self { gateway, is_enabled, forwarder: None, hops: BTreeMap::new() }
    }

    /// Returns the block for the link of a new container.
    pub fn block(&self) -> Option<IngressBlock> {
        self.is_enabled.then(|| IngressBlock::of(self.gateway))
    }

    /// Makes the hops match all containers and peers. The first call loads the programs.
    pub(super) fn update(
        &mut self,
        settings: &ClusterSettings,
        pool: &Pool,
        fence: &Fence,
        tunnel: &Tunnel,
        conntrack: &Conntrack,
    ) {
        self.change(|path| {
            let mut hops = tunnel.hops(settings);
            hops.retain(|subnet, _| !fence.subnets.contains(subnet));
            for lease in pool.leases() {
                hops.extend(hop_to(lease, settings).map(|hop| (destination(lease), hop)));
            }
            path.load()?;
            path.replace_hops(&hops, conntrack)
        });
    }

    /// Follows the addition of `lease` to `pool`, or its removal.
    pub(super) fn update_lease(&mut self, settings: &ClusterSettings, pool: &Pool, lease: &Lease) {
        // The number may belong to the next container by now.
        let hop = pool.get(lease.number).and_then(|current| hop_to(current, settings));
        self.change(|path| path.set_hop(destination(lease), hop));
    }

    fn change(&mut self, change: impl FnOnce(&mut Self) -> io::Result<()>) {
        if self.is_enabled
            && let Err(error) = change(self)
        {
            *self = Self::new(self.gateway, false);
            tracing::warn!(
                error = %mezzo_telemetry::chain(&error),
                "the fast path of the cluster network is off until the agent restarts, so traffic between tasks needs more CPU time"
            );
        }
    }

    fn load(&mut self) -> io::Result<()> {
        if self.forwarder.is_some() {
            return Ok(());
        }
        let forwarder = self.forwarder.insert(Forwarder::load().map_err(io::Error::other)?);

        // The gateway receives no packets. It keeps the block while no other link does.
        let links = &mut Links::open()?;
        let block = IngressBlock::of(self.gateway);
        block.join(links, self.gateway.index)?;
        block.set_program(links, forwarder.filter())
    }

    fn replace_hops(
        &mut self,
        hops: &BTreeMap<Ipv4Net, Hop>,
        conntrack: &Conntrack,
    ) -> io::Result<()> {
        let known_links = BTreeSet::from_iter(self.hops.values().map(|hop| hop.link));
        let on_new_links =
            Vec::from_iter(hops.values().filter(|hop| !known_links.contains(&hop.link)));
        if let Some(tunnel) = on_new_links.iter().find(|hop| hop.is_tunnel()) {
            IngressBlock::of(self.gateway).join(&mut Links::open()?, tunnel.link)?;
        }

        for destination in BTreeSet::from_iter(self.hops.keys().chain(hops.keys()).copied()) {
            self.set_hop(destination, hops.get(&destination).copied())?;
        }

        // Connection tracking no longer sees the open connections of these links. With its old
        // sequence numbers, it would call them invalid when they return.
        if !on_new_links.is_empty() {
            conntrack.forget_flows_among(|address| self.has_hop(address))?;
        }
        Ok(())
    }

    fn set_hop(&mut self, destination: Ipv4Net, hop: Option<Hop>) -> io::Result<()> {
        let Some(forwarder) = &mut self.forwarder else { return Ok(()) };
        if self.hops.get(&destination) == hop.as_ref() {
            return Ok(());
        }

        let outcome = if let Some(hop) = hop {
            self.hops.insert(destination, hop);
            forwarder.set(destination.network(), destination.prefix_len(), hop)
        } else {
            self.hops.remove(&destination);
            forwarder.remove(destination.network(), destination.prefix_len())
        };
        outcome.map_err(io::Error::other)
    }

    fn has_hop(&self, address: Ipv4Addr) -> bool {
        let closest = self.hops.range(..=Ipv4Net::from(address)).next_back();
        closest.is_some_and(|(destination, _)| destination.contains(&address))
    }
}

fn destination(lease: &Lease) -> Ipv4Net {
    lease.subnets.address_v4(lease.number).into()
}

/// Returns `None` if the container's packets must pass the host.
fn hop_to(lease: &Lease, settings: &ClusterSettings) -> Option<Hop> {
    if lease.access.as_ref()?.allowed_roles(settings.isolate_roles).is_some() {
        return None;
    }
    Some(Hop { link: lease.fast_link?, mac: veth::mac_address(lease), tunnel_port: 0 })
}
