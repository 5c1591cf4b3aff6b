//! Decides whether an IP address belongs to this machine.
//!
//! The usual tests are unreliable. `bind` accepts every address if `net.ipv4.ip_nonlocal_bind` is
//! set. `connect` does not choose a secondary address as its source, and needs an ephemeral port,
//! which a task can deny to it. Netlink is not available to the packaged master.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::{fs, io};

use socket2::{Domain, Socket, Type};

/// Flags of IPv6 routes, from `linux/ipv6_route.h`.
const RTF_ANYCAST: u128 = 0x0010_0000;
const RTF_LOCAL: u128 = 0x8000_0000;

/// Returns whether `ip` is an address of this machine, more precisely of the calling thread's
/// network namespace.
///
/// # Errors
/// The process has no free file descriptor, or `/proc` cannot be read.
pub fn is_local_address(ip: IpAddr) -> io::Result<bool> {
    match ip.to_canonical() {
        ip if ip.is_loopback() || ip.is_unspecified() => Ok(true),
        IpAddr::V4(ip) => is_local_v4(ip),
        IpAddr::V6(ip) => is_local_v6(ip),
    }
}

fn is_local_v4(ip: Ipv4Addr) -> io::Result<bool> {
    // To select a multicast interface by address, the kernel looks the address up in its table of
    // local routes.
    match Socket::new(Domain::IPV4, Type::DGRAM, None)?.set_multicast_if_v4(&ip) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Ok(false),
        Err(error) => Err(error),
    }
}

fn is_local_v6(ip: Ipv6Addr) -> io::Result<bool> {
    // The list of addresses, `if_inet6`, lacks anycast addresses and prefixes that are routed to
    // this machine.
    let routes = match fs::read("/proc/thread-self/net/ipv6_route") {
        Ok(routes) => routes,
        // The table is missing if the kernel has no IPv6.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    Ok(String::from_utf8_lossy(&routes)
        .lines()
        .any(|route| delivers_locally(route, ip) == Some(true)))
}

/// Returns whether a line of `ipv6_route` delivers `ip` to this machine, or `None` if the line is
/// malformed.
fn delivers_locally(route: &str, ip: Ipv6Addr) -> Option<bool> {
    // The columns are hexadecimal: prefix, its length, source, its length, next hop, metric, two
    // counters, flags.
    let mut columns =
        route.split_ascii_whitespace().map(|column| u128::from_str_radix(column, 16).ok());
    let prefix = columns.next()??;
    let length = columns.next()??;
    let flags = columns.nth(6)??;
    let common_bits = u128::from((prefix ^ ip.to_bits()).leading_zeros());
    // Ignore a local default route. Transparent proxies use one, but only for marked packets.
    Some(flags & (RTF_LOCAL | RTF_ANYCAST) != 0 && (1..=common_bits).contains(&length))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::UdpSocket;
    use std::process::Command;
    use std::thread;

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    /// Runs `test` in a new network namespace with the addresses `192.0.2.1`, `192.0.2.2`,
    /// `2001:db8::1` and `2001:db8::2`.
    pub(crate) fn with_secondary_addresses(test: impl FnOnce() + Send + 'static) {
        const SETUP: &str = "ip link set lo up
            ip address add 192.0.2.1/24 dev lo
            ip address add 192.0.2.2/24 dev lo
            ip address add 2001:db8::1 dev lo
            ip address add 2001:db8::2 dev lo";
        let in_namespace = || {
            unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace; this test needs root");
            assert!(Command::new("sh").args(["-ec", SETUP]).status().unwrap().success());
            test();
        };
        thread::spawn(in_namespace).join().unwrap();
    }

    #[test]
    fn knows_its_addresses_without_ephemeral_ports_and_with_nonlocal_bind() {
        with_secondary_addresses(|| {
            fs::write("/proc/sys/net/ipv4/ip_nonlocal_bind", "1").unwrap();
            fs::write("/proc/sys/net/ipv4/ip_local_port_range", "40000 40000").unwrap();
            let _last_port = UdpSocket::bind("[::]:40000").unwrap();
            fs::write("/proc/sys/net/ipv6/conf/all/forwarding", "1").unwrap();
            let extra_setup = "ip address add 2001:db8:1::1/64 dev lo
                ip route add local 2001:db8:2::/64 dev lo
                ip -6 route add local default dev lo table 100";
            assert!(Command::new("sh").args(["-ec", extra_setup]).status().unwrap().success());

            let is_local = |ip: &str| is_local_address(ip.parse().unwrap()).unwrap();
            // Every address of a subnet on the loopback interface is local.
            for ip in
                ["127.0.0.9", "::1", "192.0.2.2", "192.0.2.77", "::ffff:192.0.2.2", "2001:db8::2"]
            {
                assert!(is_local(ip), "{ip}");
            }
            assert!(is_local("2001:db8:1::"), "the anycast address of the subnet's routers");
            assert!(is_local("2001:db8:2::7"), "a prefix that is routed to this machine");
            for ip in ["198.51.100.1", "::ffff:198.51.100.1", "2001:db8::3"] {
                assert!(!is_local(ip), "{ip}");
            }
        });
    }
}
