//! Tests the bridge network on a host, with or without a running agent.

use std::path::Path;

use super::gateway::{Gateway, Owner};
use super::pool::Pool;
use super::rules::Rules;
use super::subnets::Subnets;
use super::{DNS_PORTS, forwarding, probe, tear_down, veth};
use crate::error::failed_to;
use crate::links::Links;
use crate::namespace::Namespace;
use crate::{Bandwidth, Config, NetworkError, sysctl};

/// Takes the place of an agent's directory. All trials share it, so a trial removes the leftovers of a killed trial.
const OWNER: &str = "/dev/null";

/// Builds a temporary bridge network with one container, and sends a packet through the host's firewalls. The host's
/// settings stay unchanged. Blocks.
///
/// # Errors
/// The network cannot be built, or the host does not forward the packets of containers.
pub fn probe_forwarding() -> Result<(), NetworkError> {
    let owner = Owner::new(Path::new(OWNER));
    tear_down(owner)?;
    let links = &mut Links::open().map_err(failed_to("open a netlink socket"))?;
    // An agent enables forwarding only when it creates its gateway.
    if Gateway::any_exists(links).map_err(failed_to("list the host's links"))?
        && !sysctl::is_enabled(&forwarding::setting("ipv4", "all"))
            .map_err(failed_to("read net.ipv4.ip_forward"))?
    {
        return Err(NetworkError::ForwardingDisabled);
    }
    send_probe(links, owner).and(tear_down(owner))
}

fn send_probe(links: &mut Links, owner: Owner) -> Result<(), NetworkError> {
    let gateway = Gateway::claim(links, owner)?;
    let routes = links.routes().map_err(failed_to("list the host's routes"))?;
    let destinations = Vec::from_iter(routes.iter().map(|route| route.destination));
    let subnets = Subnets::choose(&Config::default(), gateway.slot, &destinations)?;
    gateway
        .configure(links, subnets)
        .map_err(failed_to("configure the gateway of the bridge network"))?;
    let mut pool = Pool::default();
    Rules::install(gateway, subnets, DNS_PORTS.start, &pool, "")?;
    let lease = pool.allocate(subnets, Vec::new())?;
    let namespace = Namespace::create().map_err(failed_to("create a network namespace"))?;
    let socket =
        veth::create(gateway, &lease, &namespace, veth::ETHERNET_MTU, Bandwidth::default())?;
    let [link, _] = gateway.link_names(lease.number);
    sysctl::set(&forwarding::setting("ipv4", &link), "1")
        .map_err(failed_to("enable IP forwarding"))?;
    let is_forwarded = probe::is_forwarded(&socket, subnets.gateway_v4());
    is_forwarded.then_some(()).ok_or(NetworkError::ForwardingBlocked)
}
