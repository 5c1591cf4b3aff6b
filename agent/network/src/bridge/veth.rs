//! The veth pair between the host and one container.

use std::os::fd::{AsFd, AsRawFd};
use std::time::{Duration, Instant};
use std::{io, thread};

use netlink_packet_route::link::{
    InfoData, InfoKind, InfoVeth, LinkAttribute, LinkFlags, LinkInfo,
};

use super::gateway::Gateway;
use super::ingress::IngressBlock;
use super::subnets::GATEWAY;
use super::{Lease, shaping};
use crate::error::{failed_to, log_failure};
use crate::links::{Links, Route, link_message};
use crate::namespace::{LINK_SETUP, Namespace};
use crate::netlink::optional;
use crate::{Bandwidth, NetworkError, sysctl};

const CONTAINER_LINK: &str = "eth0";
pub(crate) const ETHERNET_MTU: u32 = 1500;

/// Without ARP, a link addresses every frame to its own MAC address. Both ends of a pair share that
/// address, so neither end asks or believes the other.
const FLAGS: LinkFlags = LinkFlags::Up.union(LinkFlags::Noarp);

/// Older kernels handle changes of a link's carrier at least once a second, and mostly within a
/// millisecond.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(1);
const ACTIVATION_PAUSE: Duration = Duration::from_millis(1);

/// Connects `namespace` to the host. Returns the index of the host's end if that has joined
/// `block`.
pub(super) fn create(
    gateway: Gateway,
    lease: &Lease,
    namespace: &Namespace,
    mtu: u32,
    bandwidth: Bandwidth,
    block: Option<IngressBlock>,
) -> Result<Option<u32>, NetworkError> {
    let [name, ifb_name] = gateway.link_names(lease.number);
    let links = &mut Links::open().map_err(failed_to("open a netlink socket"))?;

    // In a nearly full pool, the links of the previous lease may still exist.
    let action = "delete the links of an ended container";
    for index in existing(links, gateway, lease.number).map_err(failed_to(action))? {
        links.delete(index).map_err(failed_to(action))?;
    }

    let turn = LINK_SETUP.lock();
    let index = links
        .add(&name, &attributes(lease, namespace, mtu))
        .map_err(failed_to("create a veth pair"))?;
    shaping::limit(links, index, &ifb_name, bandwidth).map_err(failed_to("limit the bandwidth"))?;

    // The fast path would skip the queues of the limits.
    let mut fast_link = None;
    if let Some(block) = block
        && bandwidth == Bandwidth::default()
    {
        let joined = block.join(links, index).map(|()| index);
        fast_link = log_failure(joined.map_err(failed_to("connect a container to the fast path")));
    }

    configure_host(links, &name, index, lease)
        .map_err(failed_to("route packets to the container"))?;
    namespace
        .enter(|| configure_container(lease))
        .map_err(failed_to("configure the container's interface"))?;
    drop(turn);

    activate(links, &name).map_err(failed_to("activate the veth pair"))?;
    Ok(fast_link)
}

/// Waits until the host's end passes packets. A query makes newer kernels activate it at once;
/// older kernels do so in the background.
fn activate(links: &mut Links, name: &str) -> io::Result<()> {
    let begin = Instant::now();
    while !links.get(name)?.is_running && begin.elapsed() < ACTIVATION_TIMEOUT {
        thread::sleep(ACTIVATION_PAUSE);
    }
    Ok(())
}

/// Returns the indexes of the host's links for a lease's number.
pub(super) fn existing(links: &mut Links, gateway: Gateway, number: u32) -> io::Result<Vec<u32>> {
    let names = gateway.link_names(number);
    names.iter().filter_map(|name| optional(libc::ENODEV, links.index(name)).transpose()).collect()
}

/// Returns Ethernet's MTU, or the smaller MTU of a default route. Many networks drop the ICMP
/// messages from which a peer could learn that MTU.
pub(super) fn mtu(links: &mut Links, routes: &[Route]) -> io::Result<u32> {
    let defaults = routes.iter().filter(|route| route.destination.prefix_len() == 0);
    let uplinks = Vec::from_iter(defaults.map(|route| route.link_index));
    let links = links.list()?.into_iter().filter(|link| uplinks.contains(&link.index));
    Ok(links.map(|link| link.mtu).fold(ETHERNET_MTU, u32::min))
}

/// Describes a pair whose second end is created inside `namespace`. Moving a link there later is as
/// slow as a deletion.
fn attributes(lease: &Lease, namespace: &Namespace, mtu: u32) -> Vec<LinkAttribute> {
    let mut attributes = vec![
        LinkAttribute::Address(mac_address(lease).into()),
        LinkAttribute::Mtu(mtu),
        // By default the kernel creates a queue for each CPU, and then waits while it removes all
        // but one.
        LinkAttribute::NumTxQueues(1),
        LinkAttribute::NumRxQueues(1),
    ];

    let mut peer = link_message(CONTAINER_LINK, &attributes);
    peer.attributes.push(LinkAttribute::NetNsFd(namespace.as_fd().as_raw_fd()));
    let peer = LinkInfo::Data(InfoData::Veth(InfoVeth::Peer(peer)));
    attributes.push(LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Veth), peer]));
    attributes
}

/// Returns the MAC address of both ends of the pair.
pub(super) fn mac_address(lease: &Lease) -> [u8; 6] {
    let [a, b, c, d] = lease.subnets.address_v4(lease.number).octets();
    [0x02, 0x6d, a, b, c, d]
}

fn configure_host(links: &mut Links, name: &str, index: u32, lease: &Lease) -> io::Result<()> {
    sysctl::set_ipv6(name, lease.subnets.v6.is_some())?;
    // Unlike the rules, this filter survives a firewall's reload while the agent is down.
    sysctl::set(&format!("ipv4/conf/{name}/rp_filter"), "1")?;
    links.set_flags(name, FLAGS)?;
    for (address, gateway) in lease.addresses().zip(lease.subnets.addresses(GATEWAY)) {
        links.add_peer_route(index, address, gateway)?;
    }
    Ok(())
}

fn configure_container(lease: &Lease) -> io::Result<()> {
    let mut links = Links::open()?;
    sysctl::set_ipv6(CONTAINER_LINK, lease.subnets.v6.is_some())?;
    links.set_flags(CONTAINER_LINK, FLAGS)?;
    let index = links.index(CONTAINER_LINK)?;
    for (address, gateway) in lease.addresses().zip(lease.subnets.addresses(GATEWAY)) {
        links.add_address(index, address.into())?;
        links.add_default_route(index, gateway)?;
    }
    Ok(())
}
