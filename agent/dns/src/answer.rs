//! Builds responses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hickory_proto::op::{Edns, Message, Metadata, ResponseCode};
use hickory_proto::rr::rdata::{SOA, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use mezzo_proto::internal::v1::Instance;
use mezzo_proto::v1::state::Port;

use crate::clients::Transport;
use crate::query::{Selection, name_of, zone_of};

/// Time for which clients may cache an answer. It is short, because tasks move and the agent is
/// near.
const TTL_S: u32 = 1;
/// Largest UDP response that is not fragmented on common networks (DNS Flag Day 2020).
const UDP_BYTES_MAX: u16 = 1232;
/// Maximum number of records in an answer; further records are omitted. Together with their
/// targets' addresses they fit into a TCP message.
const ANSWERS_MAX: usize = 384;

/// Returns a response without records.
pub(crate) fn empty(request: &Message, code: ResponseCode) -> Message {
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.metadata = Metadata::response_from_request(&request.metadata);
    response.metadata.response_code = code;
    response.metadata.recursion_available = true;
    response.queries.extend(request.queries.first().cloned());
    if request.edns.is_some() {
        response.edns.insert(Edns::new()).set_max_payload(UDP_BYTES_MAX);
    }
    response
}

/// Returns the response for a name that stands for `instances`.
pub(crate) fn of_instances(
    request: &Message,
    instances: &[Instance],
    selection: &Selection,
) -> Message {
    let code = if instances.is_empty() { ResponseCode::NXDomain } else { ResponseCode::NoError };
    let mut response = empty(request, code);
    response.metadata.authoritative = true;
    let Some(question) = request.queries.first() else { return response };

    let record = |name: &Name, data| Record::from_rdata(name.clone(), TTL_S, data);
    let is_wanted = |kind| [kind, RecordType::ANY].contains(&question.query_type);
    if selection.protocol.is_none() {
        let data = addresses(instances, selection).into_iter().map(RData::from);
        let data = data.filter(|data| is_wanted(data.record_type())).take(ANSWERS_MAX);
        response.answers.extend(data.map(|data| record(&question.name, data)));
    } else if is_wanted(RecordType::SRV) {
        let mut targets = BTreeSet::new();
        for (address, port) in endpoints(instances, selection) {
            let Some(target) = name_of(address) else { continue };
            if targets.insert(address) {
                response.additionals.push(record(&target, address.into()));
            }
            response.answers.push(record(&question.name, RData::SRV(SRV::new(0, 1, port, target))));
        }
    }

    // Many clients use the first answer, so the order balances the load.
    fastrand::shuffle(&mut response.answers);

    // The SOA record tells caches how long a negative answer is valid (RFC 2308).
    if response.answers.is_empty()
        && let Some(zone) = zone_of(&question.name)
        && let Ok(zone) = Name::from_labels(zone.split('.'))
    {
        let soa = SOA::new(zone.clone(), zone.clone(), 1, 60, 60, 60, TTL_S);
        response.authorities.push(record(&zone, RData::SOA(soa)));
    }
    response
}

/// Returns an instance that has only an address.
pub(crate) fn instance_at(address: IpAddr) -> Instance {
    Instance { addresses: vec![address.to_string()], ..Instance::default() }
}

/// Returns an instance as a bridged task sees it. Such a task has its own loopback interface, so it
/// reaches the machine of an agent on loopback at `gateway`.
pub(crate) fn seen_from_bridge(instance: &Instance, gateway: IpAddr) -> Instance {
    let mut seen = instance.clone();
    if instance.host_address.parse().is_ok_and(|host: IpAddr| host.is_loopback()) {
        let addresses = seen.addresses.iter_mut().chain([&mut seen.host_address]);
        for address in addresses.filter(|address| **address == instance.host_address) {
            *address = gateway.to_string();
        }
    }
    seen
}

fn addresses(instances: &[Instance], selection: &Selection) -> BTreeSet<IpAddr> {
    let addresses = instances.iter().flat_map(|instance| {
        if selection.only_hosts {
            std::slice::from_ref(&instance.host_address)
        } else {
            &instance.addresses
        }
    });
    addresses.filter_map(|address| address.parse().ok()).collect()
}

fn endpoints(instances: &[Instance], selection: &Selection) -> BTreeSet<(IpAddr, u16)> {
    let is_selected = |port: &&Port| {
        (port.protocol.is_empty() || selection.protocol.as_ref() == Some(&port.protocol))
            && selection.port_name.as_ref().is_none_or(|name| *name == port.name)
    };

    let ports_by_address = instances.iter().flat_map(|instance| {
        let own: &[_] = if selection.only_hosts { &[] } else { &instance.addresses };
        own.iter()
            .map(|address| (address, &instance.ports))
            .chain([(&instance.host_address, &instance.host_ports)])
    });
    let endpoints = ports_by_address.flat_map(|(address, ports)| {
        let ports = ports.iter().filter(is_selected);
        ports.filter_map(|port| Some((address.parse().ok()?, port.number.try_into().ok()?)))
    });
    endpoints.take(ANSWERS_MAX).collect()
}

/// Encodes a response. If it is too long, drops the additional records, and then answers. The
/// remaining answers serve the clients that do not retry over TCP.
pub(crate) fn encode(
    request: &Message,
    mut response: Message,
    transport: Transport,
) -> Option<Vec<u8>> {
    let bytes_max = match transport {
        Transport::Udp => request.max_payload().min(UDP_BYTES_MAX),
        Transport::Tcp => u16::MAX,
    };

    loop {
        let packet = response.to_vec().ok()?;
        if packet.len() <= usize::from(bytes_max) || response.answers.is_empty() {
            return Some(packet);
        }

        if std::mem::take(&mut response.additionals).is_empty() {
            response.metadata.truncation = true;
            response.answers.truncate(response.answers.len() / 2);
        }
    }
}
