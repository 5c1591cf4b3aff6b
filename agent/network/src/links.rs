//! Network interfaces (*links*), their addresses and their routes.

use std::io;
use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net};
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage};
use netlink_packet_route::link::{
    InfoData, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope,
    RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage as Message};
use netlink_sys::protocols::NETLINK_ROUTE;

use crate::netlink::{Netlink, optional};

#[derive(Default)]
pub(crate) struct Link {
    pub index: u32,
    pub name: String,
    pub mac: Vec<u8>,
    pub mtu: u32,
    pub is_running: bool,
    /// Empty for other kinds of links.
    pub vxlan: Vec<InfoVxlan>,
}

#[derive(Default)]
pub(crate) struct Route {
    /// `0.0.0.0/0` for the default routes of both address families.
    pub destination: IpNet,
    pub link_index: u32,
}

impl Route {
    pub(crate) fn destination_v4(&self) -> Option<Ipv4Net> {
        match self.destination {
            IpNet::V4(destination) => Some(destination),
            IpNet::V6(_) => None,
        }
    }
}

/// The links of the network namespace in which this value was opened.
pub(crate) struct Links(Netlink);

impl Links {
    pub(crate) fn open() -> io::Result<Self> {
        Netlink::open(NETLINK_ROUTE).map(Self)
    }

    /// Creates any kind of object. Fails with `AlreadyExists` if the object exists.
    pub(crate) fn create(&mut self, message: Message) -> io::Result<()> {
        self.0.request(message, NLM_F_CREATE | NLM_F_EXCL).map(drop)
    }

    /// Creates or replaces any kind of object.
    pub(crate) fn replace(&mut self, message: Message) -> io::Result<()> {
        self.0.request(message, NLM_F_CREATE | NLM_F_REPLACE).map(drop)
    }

    /// Deletes a route or a neighbour if it exists.
    pub(crate) fn remove(&mut self, message: Message) -> io::Result<()> {
        optional(libc::ESRCH, optional(libc::ENOENT, self.0.request(message, 0))).map(drop)
    }

    /// Creates a link that is down, and returns its index.
    pub(crate) fn add(&mut self, name: &str, attributes: &[LinkAttribute]) -> io::Result<u32> {
        self.create(Message::NewLink(link_message(name, attributes)))?;
        self.index(name)
    }

    /// Returns the index of a link. Fails with `ENODEV` if the link does not exist.
    pub(crate) fn index(&mut self, name: &str) -> io::Result<u32> {
        Ok(self.get(name)?.index)
    }

    pub(crate) fn get(&mut self, name: &str) -> io::Result<Link> {
        let reply = self.0.request(Message::GetLink(link_message(name, &[])), 0)?.pop();
        Ok(reply.and_then(parse_link).ok_or(io::ErrorKind::InvalidData)?)
    }

    pub(crate) fn list(&mut self) -> io::Result<Vec<Link>> {
        let replies = self.0.dump(Message::GetLink(LinkMessage::default()))?;
        Ok(replies.into_iter().filter_map(parse_link).collect())
    }

    /// Sets `flags`, and keeps the other flags.
    pub(crate) fn set_flags(&mut self, name: &str, flags: LinkFlags) -> io::Result<()> {
        let mut message = link_message(name, &[]);
        message.header.flags = flags;
        message.header.change_mask = flags;
        self.0.request(Message::SetLink(message), 0).map(drop)
    }

    pub(crate) fn set_mtu(&mut self, name: &str, mtu: u32) -> io::Result<()> {
        let message = link_message(name, &[LinkAttribute::Mtu(mtu)]);
        self.0.request(Message::SetLink(message), 0).map(drop)
    }

    /// Deletes a link if it exists. The kernel needs tens of milliseconds for a deletion.
    pub(crate) fn delete(&mut self, index: u32) -> io::Result<()> {
        let mut message = LinkMessage::default();
        message.header.index = index;
        optional(libc::ENODEV, self.0.request(Message::DelLink(message), 0)).map(drop)
    }

    /// Adds an address unless the link has it. Skips IPv6's duplicate address detection, which
    /// takes a second.
    pub(crate) fn add_address(&mut self, index: u32, address: IpNet) -> io::Result<()> {
        let mut message = AddressMessage::default();
        message.header.family = family(address.addr());
        message.header.prefix_len = address.prefix_len();
        message.header.flags = AddressHeaderFlags::Nodad;
        message.header.index = index;
        message.attributes.push(AddressAttribute::Local(address.addr()));
        self.replace(Message::NewAddress(message))
    }

    /// Returns the link that has `address`.
    pub(crate) fn with_address(&mut self, address: IpAddr) -> io::Result<Option<Link>> {
        let replies = self.0.dump(Message::GetAddress(AddressMessage::default()))?;
        let found = replies.into_iter().filter_map(parse_address).find(|(_, own)| *own == address);
        let Some((index, _)) = found else { return Ok(None) };
        let mut message = LinkMessage::default();
        message.header.index = index;
        Ok(self.0.request(Message::GetLink(message), 0)?.pop().and_then(parse_link))
    }

    /// Adds a default route. `gateway` need not be in a subnet of the link.
    pub(crate) fn add_default_route(&mut self, index: u32, gateway: IpAddr) -> io::Result<()> {
        let mut message = route_message(index, family(gateway));
        message.header.flags = RouteFlags::Onlink;
        message.attributes.push(RouteAttribute::Gateway(gateway.into()));
        self.create(Message::NewRoute(message))
    }

    /// Adds a route to the single address `peer`, which the host contacts from its own address
    /// `source`.
    pub(crate) fn add_peer_route(
        &mut self,
        index: u32,
        peer: IpAddr,
        source: IpAddr,
    ) -> io::Result<()> {
        let mut message = route_message(index, family(peer));
        message.header.scope = RouteScope::Link;
        message.header.destination_prefix_length = IpNet::from(peer).prefix_len();
        message.attributes.push(RouteAttribute::Destination(peer.into()));
        // IPv6 selects the closest address by itself, and rejects a source that was added only a
        // moment ago.
        if source.is_ipv4() {
            message.attributes.push(RouteAttribute::PrefSource(source.into()));
        }
        self.create(Message::NewRoute(message))
    }

    /// Returns the routes of all routing tables.
    pub(crate) fn routes(&mut self) -> io::Result<Vec<Route>> {
        let replies = self.0.dump(Message::GetRoute(RouteMessage::default()))?;
        Ok(replies.into_iter().filter_map(parse_route).collect())
    }
}

pub(crate) fn link_message(name: &str, attributes: &[LinkAttribute]) -> LinkMessage {
    let mut message = LinkMessage::default();
    message.attributes.push(LinkAttribute::IfName(name.to_owned()));
    message.attributes.extend_from_slice(attributes);
    message
}

pub(crate) fn route_message(index: u32, family: AddressFamily) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = family;
    message.header.table = RouteHeader::RT_TABLE_MAIN;
    message.header.protocol = RouteProtocol::Static;
    message.header.kind = RouteType::Unicast;
    message.attributes.push(RouteAttribute::Oif(index));
    message
}

fn family(address: IpAddr) -> AddressFamily {
    if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }
}

fn parse_link(reply: Message) -> Option<Link> {
    let Message::NewLink(message) = reply else { return None };

    let is_running = message.header.flags.contains(LinkFlags::Running);
    let mut link = Link { index: message.header.index, is_running, ..Link::default() };
    for attribute in message.attributes {
        match attribute {
            LinkAttribute::IfName(name) => link.name = name,
            LinkAttribute::Address(mac) => link.mac = mac,
            LinkAttribute::Mtu(mtu) => link.mtu = mtu,
            LinkAttribute::LinkInfo(infos) => {
                for info in infos {
                    if let LinkInfo::Data(InfoData::Vxlan(options)) = info {
                        link.vxlan = options;
                    }
                }
            }
            _ => {}
        }
    }
    Some(link)
}

/// Returns the index of a link and one of its addresses.
fn parse_address(reply: Message) -> Option<(u32, IpAddr)> {
    let Message::NewAddress(message) = reply else { return None };

    let mut local = None;
    let mut other = None;
    for attribute in message.attributes {
        match attribute {
            AddressAttribute::Local(address) => local = Some(address),
            // On a point-to-point link, this is the address of the peer.
            AddressAttribute::Address(address) => other = Some(address),
            _ => {}
        }
    }
    Some((message.header.index, local.or(other)?))
}

fn parse_route(reply: Message) -> Option<Route> {
    let Message::NewRoute(message) = reply else { return None };
    let subnet = |address| IpNet::new(address, message.header.destination_prefix_length).ok();

    let mut route = Route::default();
    for attribute in message.attributes {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(address)) => {
                route.destination = subnet(address.into())?;
            }
            RouteAttribute::Destination(RouteAddress::Inet6(address)) => {
                route.destination = subnet(address.into())?;
            }
            RouteAttribute::Oif(index) => route.link_index = index,
            _ => {}
        }
    }
    Some(route)
}
