//! Chooses the address and the host name under which other machines know the agent.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use mezzo_access::is_local_address;
use mezzo_discovery::{Detector, Locator};

use crate::Flags;

/// Addresses that are reserved for documentation (RFC 5737, RFC 3849), so that only a default route
/// leads to them.
const REMOTE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(203, 0, 113, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];

/// Returns the address under which other machines know an agent with these flags.
pub fn advertised_ip(flags: &Flags) -> IpAddr {
    let first_master = || match Detector::parse(&flags.master).ok()?.locator() {
        Locator::List(addresses) => addresses.first()?.host().parse().ok(),
        _ => None,
    };
    flags.advertise_ip.unwrap_or_else(|| ip(flags.ip, first_master()))
}

/// Returns the address of an agent that listens on `listening`. If that is a wildcard, returns the
/// source address of the route to `master`, or else of the default route, or else loopback.
fn ip(listening: IpAddr, master: Option<IpAddr>) -> IpAddr {
    if !listening.is_unspecified() {
        return listening;
    }
    let source_towards = |destination: IpAddr| {
        // Connecting a UDP socket selects a route, and sends nothing.
        let socket = UdpSocket::bind((listening, 0)).ok()?;
        socket.connect((destination, 1)).ok()?;
        Some(socket.local_addr().ok()?.ip().to_canonical()).filter(|ip| !ip.is_loopback())
    };
    master.into_iter().chain(REMOTE).find_map(source_towards).unwrap_or(local_ip(listening))
}

/// Returns the address at which processes on this machine reach an agent that listens on
/// `listening`.
pub fn local_ip(listening: IpAddr) -> IpAddr {
    match listening {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    }
}

/// Returns the machine's own host name, which commands accept instead of the address.
pub(super) fn machine_name() -> Option<String> {
    let name = nix::unistd::gethostname().ok()?.into_string().ok()?;
    (!name.is_empty()).then(|| name.to_ascii_lowercase())
}

/// Returns the default of `--hostname`. An agent cannot recover its tasks under another name, so an
/// agent that listens on all addresses keeps its `recorded` address for as long as the machine has
/// that address.
pub(super) fn hostname(listening: IpAddr, advertised: IpAddr, recorded: Option<&str>) -> String {
    if listening.is_unspecified()
        && let Some(ip) = recorded.and_then(|name| name.parse::<IpAddr>().ok())
        && is_local_address(ip).unwrap_or(false)
    {
        return ip.to_string();
    }
    advertised.to_string()
}
