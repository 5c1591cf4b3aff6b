//! The networks that the host has apart from the cluster network.

use std::collections::HashSet;
use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use mezzo_types::{MIN_ROUTE_PREFIX_LEN, REPORTED_ROUTES_MAX};

use crate::bridge::gateway::{Gateway, is_cluster_link, is_gateway};
use crate::bridge::subnets;
use crate::bridge::{Kind, veth};
use crate::error::failed_to;
use crate::links::{Links, Route};
use crate::{NetworkError, TunnelSettings};

/// Local networks take the default subnets of the bridge networks from this slot on, which hardly
/// any machine uses.
const FIRST_BORROWED_SLOT: usize = 8;

/// Returns the IPv4 ranges that the host uses, including its bridge networks. Omits default routes,
/// the cluster network, and ranges inside other ranges. Blocks briefly.
///
/// # Errors
/// The kernel does not list its links or routes.
pub fn host_routes() -> Result<Vec<Ipv4Net>, NetworkError> {
    let links = &mut Links::open().map_err(failed_to("open a netlink socket"))?;
    let mut routes = routes_except(links, is_cluster_link)?;
    routes.sort_unstable();
    routes.dedup_by(|later, earlier| earlier.contains(&*later));
    routes.truncate(REPORTED_ROUTES_MAX);
    Ok(routes)
}

/// Returns the MTU of the link that has `address`, or else of the default route.
pub(super) fn mtu(address: Option<Ipv4Addr>) -> io::Result<u32> {
    let links = &mut Links::open()?;
    // A service address is often on the loopback interface, whose MTU says nothing about the
    // network.
    if let Some(address) = address
        && let Some(link) = links.with_address(address.into())?
        && link.name != "lo"
    {
        return Ok(link.mtu);
    }
    let routes = links.routes()?;
    veth::mtu(links, &routes)
}

/// Fails if the host routes a part of the range elsewhere. A wider route, such as the 10.0.0.0/8 of
/// a VPN, loses only the range, which the operator has accepted.
pub(super) fn check_unused(
    links: &mut Links,
    gateway: Gateway,
    tunnel: &TunnelSettings,
) -> Result<(), NetworkError> {
    let mut conflicts = routes_except(links, is_cluster_link)?;
    conflicts.retain(|route| tunnel.range.contains(route));
    // The other agents of this machine share the range, but not the subnet.
    let gateways = routes_except(links, |link| !is_gateway(link) || link == gateway.name())?;
    if gateways.contains(&tunnel.subnet) {
        conflicts.push(tunnel.subnet);
    }
    match conflicts.first() {
        Some(&route) => Err(NetworkError::RangeInUse { range: tunnel.range, route }),
        None => Ok(()),
    }
}

/// Selects the subnet of a network without a tunnel.
pub(super) fn choose_local_subnet(
    links: &mut Links,
    gateway: Gateway,
) -> Result<Ipv4Net, NetworkError> {
    let routes = routes_except(links, |link| link == gateway.name())?;
    let slot = gateway.slot - Kind::Cluster.slots().start + FIRST_BORROWED_SLOT;
    subnets::find_unused(slot, &Vec::from_iter(routes.into_iter().map(Into::into)))
        .ok_or(NetworkError::NoFreeLocalSubnet)
}

fn routes_except(
    links: &mut Links,
    is_omitted: impl Fn(&str) -> bool,
) -> Result<Vec<Ipv4Net>, NetworkError> {
    let mut routes = links.routes().map_err(failed_to("list the host's routes"))?;
    let all = links.list().map_err(failed_to("list the host's links"))?;
    let kept = all.iter().filter(|link| !is_omitted(&link.name)).map(|link| link.index);
    // Index 0 stands for the routes that have no link or several links.
    let kept: HashSet<_> = kept.chain([0]).collect();
    routes.retain(|route| {
        kept.contains(&route.link_index) && route.destination.prefix_len() >= MIN_ROUTE_PREFIX_LEN
    });
    Ok(routes.iter().filter_map(Route::destination_v4).collect())
}
