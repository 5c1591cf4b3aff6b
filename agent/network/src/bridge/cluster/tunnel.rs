//! The VXLAN link, and the routes of the cluster network.
//!
//! The link learns nothing. Each peer has a route to its subnet, a neighbour entry for the route's
//! next hop, and a forwarding entry that leads from the neighbour's MAC address to the peer's
//! machine. All are derived from the subnet.
//!
//! The MTU is the smallest MTU of all agents minus 50, and at most 1500. Running containers learn a
//! smaller MTU through ICMP from their own host. Two clusters on one machine need different ranges
//! and ports.
//!
//! `tunnel.nft` exists before the link. It cannot stop an attacker who forges a machine's address
//! between the machines, nor a task with `NET_RAW` or `NET_ADMIN` on the host's network. Both can
//! send packets in the name of any task.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::{fs, io};

use ipnet::Ipv4Net;
use mezzo_agent_accounting::Hop;
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo,
};
use netlink_packet_route::neighbour::{
    NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteFlags, RouteMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage as Message};

use crate::bridge::gateway::Gateway;
use crate::error::failed_to;
use crate::links::{Links, Route, route_message};
use crate::netlink::optional;
use crate::{ClusterSettings, NetworkError, TunnelSettings, sysctl};

/// Source ports of the outer packets. Neither the bridge network's NAT nor an unprivileged process
/// can use them, which protects a machine even from a peer that lacks the tunnel's rules. Providers
/// often filter lower ports.
///
/// Linux 7.3 also sends from the last port of a link's range, whereas Linux 6.1 does not.
pub(super) const SOURCE_PORTS: RangeInclusive<u16> = 700..=1000;

pub(in crate::bridge) struct Tunnel {
    gateway: Gateway,
    /// The addresses of the peers that this process has configured, by subnet.
    peers: BTreeMap<Ipv4Net, Ipv4Addr>,
    /// Index of the link that has these peers.
    link: Option<u32>,
    is_current: bool,
}

impl Tunnel {
    pub fn new(gateway: Gateway) -> Self {
        Self { gateway, peers: BTreeMap::new(), link: None, is_current: false }
    }

    /// Returns whether the link and the routes match the settings.
    pub(super) fn is_current(&self) -> bool {
        self.is_current
    }

    /// Returns the way of the fast path to the subnet of each configured peer.
    pub(super) fn hops(&self, settings: &ClusterSettings) -> BTreeMap<Ipv4Net, Hop> {
        let (Some(link), Some(tunnel)) = (self.link, &settings.tunnel) else {
            return BTreeMap::new();
        };
        let hop = |subnet| Hop { link, tunnel_port: tunnel.port, mac: mac_address(subnet) };
        self.peers.keys().map(|&subnet| (subnet, hop(subnet))).collect()
    }

    /// Makes the next calls compare the settings with the kernel.
    pub(super) fn invalidate(&mut self) {
        self.is_current = false;
    }

    /// Deletes the link if it has a setting that the kernel cannot change.
    pub(super) fn close_if_outdated(&self, settings: &ClusterSettings) -> Result<(), NetworkError> {
        let (Some(tunnel), false) = (&settings.tunnel, self.is_current) else { return Ok(()) };
        let close = || -> io::Result<()> {
            let links = &mut Links::open()?;
            if let Some(link) = optional(libc::ENODEV, links.get(&self.gateway.tunnel_name()))?
                && !vxlan_options(links, tunnel)?.iter().all(|option| link.vxlan.contains(option))
            {
                links.delete(link.index)?;
            }
            Ok(())
        };
        close().map_err(failed_to("delete the outdated tunnel of the cluster network"))
    }

    /// Creates or corrects the link and the routes. The host sends from its address `source`. If
    /// all is correct, the kernel emits no event, which would cause another call.
    pub(super) fn configure(
        &mut self,
        settings: &ClusterSettings,
        source: Ipv4Addr,
    ) -> Result<(), NetworkError> {
        if self.is_current {
            return Ok(());
        }

        let links = &mut Links::open().map_err(failed_to("open a netlink socket"))?;
        let routes = links.routes().map_err(failed_to("list the host's routes"))?;

        // This route keeps unknown addresses from the default route, and brings them to the rules
        // that reject them.
        let range = settings.routed_range();
        if !destinations(&routes, self.gateway.index).contains(&range) {
            links
                .replace(Message::NewRoute(self.route(self.gateway.index, range, source)))
                .map_err(failed_to("add the route of the cluster network"))?;
        }

        if let Some(tunnel) = &settings.tunnel {
            let index =
                self.open(links, tunnel, source).map_err(|error| match error.raw_os_error() {
                    Some(libc::EADDRINUSE) => NetworkError::TunnelPortTaken(tunnel.port),
                    Some(libc::EOPNOTSUPP) => NetworkError::NoVxlan,
                    _ => failed_to("create the tunnel of the cluster network")(error),
                })?;
            self.set_peers(links, index, tunnel, source, &destinations(&routes, index))
                .map_err(failed_to("route packets to the other machines of the cluster network"))?;
        }

        self.is_current = true;
        Ok(())
    }

    /// Returns the index of the link, which is then up.
    fn open(
        &self,
        links: &mut Links,
        tunnel: &TunnelSettings,
        source: Ipv4Addr,
    ) -> io::Result<u32> {
        let name = self.gateway.tunnel_name();
        if optional(libc::ENODEV, links.index(&name))?.is_none() {
            let options = LinkInfo::Data(InfoData::Vxlan(vxlan_options(links, tunnel)?));
            let kind = LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Vxlan), options]);
            // systemd replaces a MAC address that the kernel has chosen.
            links.add(&name, &[kind, LinkAttribute::Address(mac_address(tunnel.subnet).into())])?;
        }

        let link = links.get(&name)?;
        if link.mtu != tunnel.mtu() {
            links.set_mtu(&name, tunnel.mtu())?;
        }

        if !link.is_running {
            sysctl::set_ipv6(&name, false)?;
            // The agents of one machine all send through the first tunnel, but each receives on its
            // own tunnel. That needs the loose mode, which works only on a link with an address.
            sysctl::set(&format!("ipv4/conf/{name}/rp_filter"), "2")?;
            links.add_address(link.index, Ipv4Net::from(source).into())?;
            if has_vmware_adapter() {
                mezzo_agent_sys::disable_checksum_offload(&name)?;
            }
            links.set_flags(&name, LinkFlags::Up)?;
        }

        Ok(link.index)
    }

    /// A peer's route is added last and deleted last, so `routed` shows the remaining work also
    /// after a crash.
    fn set_peers(
        &mut self,
        links: &mut Links,
        index: u32,
        tunnel: &TunnelSettings,
        source: Ipv4Addr,
        routed: &BTreeSet<Ipv4Net>,
    ) -> io::Result<()> {
        let peers =
            BTreeMap::from_iter(tunnel.remote_peers().map(|peer| (peer.subnet, peer.address)));
        let configured = std::mem::take(&mut self.peers);

        // Remove the peers that have left.
        for &subnet in routed {
            let is_remote = tunnel.range.contains(&subnet) && !tunnel.subnet.contains(&subnet);
            if is_remote && !peers.contains_key(&subnet) {
                for entry in entries(index, subnet, Ipv4Addr::UNSPECIFIED) {
                    links.remove(Message::DelNeighbour(entry))?;
                }
                links.remove(Message::DelRoute(self.route(index, subnet, source)))?;
            }
        }

        // Add the peers that are new or have another address.
        for (&subnet, &address) in &peers {
            if routed.contains(&subnet) && configured.get(&subnet) == Some(&address) {
                continue;
            }

            for entry in entries(index, subnet, address) {
                links.replace(Message::NewNeighbour(entry))?;
            }

            let mut route = self.route(index, subnet, source);
            route.header.flags = RouteFlags::Onlink;
            route.attributes.push(RouteAttribute::Gateway(RouteAddress::Inet(subnet.network())));
            links.replace(Message::NewRoute(route))?;
        }

        self.peers = peers;
        self.link = Some(index);
        Ok(())
    }

    fn route(&self, index: u32, destination: Ipv4Net, source: Ipv4Addr) -> RouteMessage {
        let mut message = route_message(index, AddressFamily::Inet);
        message.header.destination_prefix_length = destination.prefix_len();
        message.attributes.extend([
            RouteAttribute::Destination(RouteAddress::Inet(destination.network())),
            RouteAttribute::PrefSource(RouteAddress::Inet(source)),
            // The agents of one machine have routes to the same destinations.
            RouteAttribute::Priority(self.gateway.slot as u32),
        ]);
        message
    }
}

fn destinations(routes: &[Route], link_index: u32) -> BTreeSet<Ipv4Net> {
    let own = routes.iter().filter(|route| route.link_index == link_index);
    own.filter_map(Route::destination_v4).collect()
}

fn vxlan_options(links: &mut Links, tunnel: &TunnelSettings) -> io::Result<Vec<InfoVxlan>> {
    let mut options = vec![
        InfoVxlan::Id(network_id(tunnel.subnet)),
        InfoVxlan::Port(tunnel.port),
        InfoVxlan::PortRange((*SOURCE_PORTS.start(), *SOURCE_PORTS.end())),
        InfoVxlan::Learning(false),
    ];
    // Peers accept only this source address. Behind NAT, the machine does not have the address
    // itself.
    if links.with_address(tunnel.address.into())?.is_some() {
        options.push(InfoVxlan::Local(tunnel.address));
    }
    Ok(options)
}

/// Returns the forwarding entry and the neighbour entry of a peer. In a deletion, 0.0.0.0 matches
/// every `address`.
fn entries(index: u32, subnet: Ipv4Net, address: Ipv4Addr) -> [NeighbourMessage; 2] {
    let entry = |family, destination: Ipv4Addr| {
        let mut message = NeighbourMessage::default();
        message.header.family = family;
        message.header.ifindex = index;
        message.header.state = NeighbourState::Permanent;
        message.attributes.push(NeighbourAttribute::Destination(destination.into()));
        message.attributes.push(NeighbourAttribute::LinkLayerAddress(mac_address(subnet).into()));
        message
    };

    let mut forwarding = entry(AddressFamily::Bridge, address);
    forwarding.header.flags = NeighbourFlags::Own;
    forwarding.attributes.push(NeighbourAttribute::Vni(network_id(subnet)));
    [forwarding, entry(AddressFamily::Inet, subnet.network())]
}

/// Returns the VXLAN id of the packets for `subnet`. With different ids, the agents of one machine
/// can share the port.
fn network_id(subnet: Ipv4Net) -> u32 {
    subnet.network().to_bits() >> 8
}

fn mac_address(subnet: Ipv4Net) -> [u8; 6] {
    let [a, b, c, d] = subnet.network().octets();
    [0x02, 0x76, a, b, c, d]
}

/// VMware's adapter corrupts the checksums of tunnels on unusual ports. Other machines keep the
/// offload, because segmentation offload, and so most of the throughput, depends on it.
fn has_vmware_adapter() -> bool {
    fs::read_dir("/sys/class/net").into_iter().flatten().flatten().any(|link| {
        link.path().join("device/driver").read_link().is_ok_and(|path| path.ends_with("vmxnet3"))
    })
}
