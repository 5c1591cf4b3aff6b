//! Removal of outdated flows from the kernel's connection tracking.
//!
//! The kernel applies port mappings only to the first packet of a flow. A UDP client that keeps
//! sending would therefore never reach the next owner of a host port. Likewise, the flows of an
//! address would pass the filter of its next owner.

use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use netlink_packet_core::{DefaultNla, Emitable, NLA_F_NESTED};
use netlink_packet_netfilter::conntrack::ConntrackAttribute::{CtaTupleOrig, CtaTupleReply};
use netlink_packet_netfilter::conntrack::{
    self, ConntrackMessage, ConntrackMessageType, IPTuple, ProtoTuple, Tuple,
};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use netlink_sys::protocols::NETLINK_NETFILTER;
use parking_lot::Mutex;

use super::Lease;
use crate::error::failed_to;
use crate::netlink::{Netlink, optional};
use crate::{NetworkError, PortMapping, Protocol};

// The filter for dumps of Linux 5.8, for which the netlink crate has no types.
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_FILTER: u16 = 25;
const CTA_FILTER_ORIG_FLAGS: u16 = 1;
const FILTER_PROTOCOL: u32 = 1 << 3;
const FILTER_DESTINATION_PORT: u32 = 1 << 5;

/// A socket that opens on first use.
#[derive(Default)]
pub(super) struct Conntrack(Mutex<Option<Netlink>>);

impl Conntrack {
    /// Deletes the flows to the UDP host ports of `lease`. Call it after the mappings have changed.
    pub(super) fn forget_udp_flows(&self, lease: &Lease) -> Result<(), NetworkError> {
        for mapping in lease.mappings().filter(|mapping| mapping.protocol == Protocol::Udp) {
            for address in lease.addresses() {
                let family = if address.is_ipv4() {
                    NetfilterProtoFamily::IPv4
                } else {
                    NetfilterProtoFamily::IPv6
                };
                let select =
                    |flow| original_tuple(flow).filter(|tuple| is_for_host_port(tuple, mapping));
                self.forget(family, query(mapping.host_port), select)
                    .map_err(failed_to("delete the UDP flows of a host port"))?;
            }
        }
        Ok(())
    }

    /// Deletes the flows from and to `addresses`. Reads all flows of the host.
    pub(super) fn forget_addresses(&self, addresses: &HashSet<IpAddr>) -> Result<(), NetworkError> {
        let select = |flow: NetfilterMessage| {
            if has_endpoint(&flow, addresses) { original_tuple(flow) } else { None }
        };
        for family in [NetfilterProtoFamily::IPv4, NetfilterProtoFamily::IPv6] {
            self.forget(family, ConntrackMessage::Get(Vec::new()), select)
                .map_err(failed_to("delete the flows of ended containers"))?;
        }
        Ok(())
    }

    /// Deletes the IPv4 flows from one member to another member. Reads all IPv4 flows of the host.
    pub(super) fn forget_flows_among(
        &self,
        is_member: impl Fn(Ipv4Addr) -> bool,
    ) -> io::Result<()> {
        let names_member = |field: &IPTuple| match field {
            IPTuple::SourceAddress(IpAddr::V4(ip))
            | IPTuple::DestinationAddress(IpAddr::V4(ip)) => is_member(*ip),
            _ => false,
        };
        let names_members =
            |part: &Tuple| matches!(part, Tuple::Ip(fields) if fields.iter().all(names_member));

        let select = |flow| original_tuple(flow).filter(|tuple| tuple.iter().any(names_members));
        self.forget(NetfilterProtoFamily::IPv4, ConntrackMessage::Get(Vec::new()), select)
    }

    /// Deletes the results of `query` for which `select` returns the original tuple.
    fn forget(
        &self,
        family: NetfilterProtoFamily,
        query: ConntrackMessage,
        select: impl Fn(NetfilterMessage) -> Option<Vec<Tuple>>,
    ) -> io::Result<()> {
        let socket = &mut *self.0.lock();
        let netlink = match socket {
            Some(netlink) => netlink,
            None => socket.insert(Netlink::open(NETLINK_NETFILTER)?),
        };
        let message = |inner| NetfilterMessage::new(NetfilterHeader::new(family, 0, 0), inner);
        for tuple in netlink.dump_selected(message(query), select)? {
            let deletion = message(ConntrackMessage::Delete(vec![CtaTupleOrig(tuple)]));
            optional(libc::ENOENT, netlink.request(deletion, 0))?;
        }
        Ok(())
    }
}

fn udp_port(port: u16) -> [ProtoTuple; 2] {
    [ProtoTuple::Protocol(conntrack::Protocol::Udp), ProtoTuple::DestinationPort(port)]
}

/// Returns a request for the flows to a UDP port. `ConntrackMessage::Get` would omit the filter's
/// `NLA_F_NESTED`.
fn query(port: u16) -> ConntrackMessage {
    let flags = (FILTER_PROTOCOL | FILTER_DESTINATION_PORT).to_ne_bytes();
    let attributes = vec![
        nested(CTA_TUPLE_ORIG, &Tuple::Proto(udp_port(port).into())),
        nested(CTA_FILTER, &DefaultNla::new(CTA_FILTER_ORIG_FLAGS, flags.into())),
    ];
    ConntrackMessage::Other { message_type: ConntrackMessageType::Get.into(), attributes }
}

fn nested(kind: u16, content: &impl Emitable) -> DefaultNla {
    let mut value = vec![0; content.buffer_len()];
    content.emit(&mut value);
    DefaultNla::new(kind | NLA_F_NESTED, value)
}

fn original_tuple(flow: NetfilterMessage) -> Option<Vec<Tuple>> {
    let NetfilterMessageInner::Conntrack(ConntrackMessage::New(attributes)) = flow.inner else {
        return None;
    };
    attributes.into_iter().find_map(|attribute| match attribute {
        CtaTupleOrig(tuple) => Some(tuple),
        _ => None,
    })
}

/// The sources of the two directions are the real endpoints, also with NAT.
fn has_endpoint(flow: &NetfilterMessage, addresses: &HashSet<IpAddr>) -> bool {
    let NetfilterMessageInner::Conntrack(ConntrackMessage::New(attributes)) = &flow.inner else {
        return false;
    };
    let is_listed =
        |field: &IPTuple| matches!(field, IPTuple::SourceAddress(ip) if addresses.contains(ip));
    attributes.iter().any(|attribute| {
        let (CtaTupleOrig(tuple) | CtaTupleReply(tuple)) = attribute else { return false };
        tuple.iter().any(|part| matches!(part, Tuple::Ip(fields) if fields.iter().any(is_listed)))
    })
}

/// Excludes flows to other addresses. Also repeats the filter, which older kernels ignore.
fn is_for_host_port(tuple: &[Tuple], mapping: &PortMapping) -> bool {
    let is_mapped = |address: IpAddr| match mapping.host_ip {
        Some(host_ip) => address == host_ip,
        // Only the host's own addresses can be bound.
        None => UdpSocket::bind((address, 0)).is_ok(),
    };
    let is_host =
        |field: &IPTuple| matches!(field, IPTuple::DestinationAddress(ip) if is_mapped(*ip));
    tuple.iter().all(|part| match part {
        Tuple::Ip(fields) => fields.iter().any(is_host),
        Tuple::Proto(fields) => {
            udp_port(mapping.host_port).iter().all(|field| fields.contains(field))
        }
        _ => true,
    })
}
