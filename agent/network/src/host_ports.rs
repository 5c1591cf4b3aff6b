//! Reservations of mapped ports on the host.
//!
//! A mapping diverts packets before they reach a socket, so it would silently take over the port of
//! a service on the host. A bound socket detects that conflict, and also keeps later services and
//! other agents away from the port.
//!
//! An agent that is down holds no port, so the agents of one machine need separate port ranges.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use crate::blocking::unblock;
use crate::bridge::is_gateway;
use crate::error::failed_to;
use crate::links::Links;
use crate::{NetworkError, PortMapping, Protocol, Request};

/// Pause before a taken port is tried again. A plugin process that is just starting has copies of
/// the agent's descriptors, and so can hold the port of an ended container for a moment.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Reserves all host ports of `request`, or none.
pub(crate) async fn reserve_all(request: &Request) -> Result<Vec<Socket>, NetworkError> {
    let addresses = request.ports().filter_map(|mapping| mapping.host_ip);
    for address in BTreeSet::from_iter(addresses.filter(|address| !address.is_loopback())) {
        unblock(move || check_address(address)).await?;
    }

    let attempt = || request.ports().map(reserve).collect();
    match attempt() {
        Err(NetworkError::PortTaken { .. }) => {
            tokio::time::sleep(RETRY_PAUSE).await;
            attempt()
        }
        result => result,
    }
}

/// Checks that the host has `address`. A `bind` proves nothing: it also accepts broadcast
/// addresses, and with `ip_nonlocal_bind` the addresses of other machines.
fn check_address(address: IpAddr) -> Result<(), NetworkError> {
    let link = Links::open().and_then(|mut links| links.with_address(address));
    match link.map_err(failed_to("list the host's addresses"))? {
        None => Err(NetworkError::ForeignAddress(address)),
        Some(link) if is_gateway(&link.name) => Err(NetworkError::GatewayAddress(address)),
        Some(_) => Ok(()),
    }
}

/// Returns a socket that holds the host port of `mapping`, but accepts no connections.
pub(crate) fn reserve(mapping: &PortMapping) -> Result<Socket, NetworkError> {
    let PortMapping { host_ip, host_port: port, protocol, .. } = *mapping;
    let bound = match bind(host_ip.unwrap_or(Ipv6Addr::UNSPECIFIED.into()), port, protocol) {
        Err(error) if host_ip.is_none() && error.raw_os_error() == Some(libc::EAFNOSUPPORT) => {
            bind(Ipv4Addr::UNSPECIFIED.into(), port, protocol)
        }
        bound => bound,
    };
    bound.map_err(|error| match error.kind() {
        io::ErrorKind::AddrInUse => NetworkError::PortTaken { port, protocol },
        _ => failed_to("reserve a host port")(error),
    })
}

fn bind(address: IpAddr, port: u16, protocol: Protocol) -> io::Result<Socket> {
    let address = SocketAddr::new(address, port);
    let is_tcp = protocol == Protocol::Tcp;
    let kind = if is_tcp { Type::STREAM } else { Type::DGRAM };
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }

    // Closed connections of the port's previous owner are no conflict.
    socket.set_reuse_address(is_tcp)?;
    socket.bind(&address.into())?;

    if is_tcp {
        // With `SO_REUSEADDR`, only `listen` claims the port. After `shutdown` the socket is still
        // bound.
        socket.listen(0)?;
        socket.set_reuse_address(false)?;
        socket.shutdown(Shutdown::Read)?;
    }
    Ok(socket)
}
