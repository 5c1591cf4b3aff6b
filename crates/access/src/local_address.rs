//! Decides whether an IP address belongs to this machine.
//!
//! The usual tests are unreliable. `bind` accepts every address if `net.ipv4.ip_nonlocal_bind` is set. `connect` does
//! not choose a secondary address as its source, and needs an ephemeral port, which a task can deny to it. Netlink is not
//! available to the packaged master.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::{fs, io};

use socket2::{Domain, Socket, Type};

/// Returns whether `ip` is an address of this machine, more precisely of the calling thread's network namespace.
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
    // To select a multicast interface by address, the kernel looks the address up in its table of local routes.
    match Socket::new(Domain::IPV4, Type::DGRAM, None)?.set_multicast_if_v4(&ip) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Ok(false),
        Err(error) => Err(error),
    }
}

fn is_local_v6(ip: Ipv6Addr) -> io::Result<bool> {
    // Each line of the table begins with an address, as 32 hexadecimal digits.
    let wanted = format!("{:032x}", ip.to_bits());
    match fs::read("/proc/thread-self/net/if_inet6") {
        Ok(table) => {
            Ok(table.split(|byte| *byte == b'\n').any(|line| line.starts_with(wanted.as_bytes())))
        }
        // The table is missing if the kernel has no IPv6.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::UdpSocket;
    use std::process::Command;
    use std::thread;

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    /// Runs `test` in a new network namespace with the addresses `192.0.2.1`, `192.0.2.2`, `2001:db8::1` and
    /// `2001:db8::2`.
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
            let is_local = |ip: &str| is_local_address(ip.parse().unwrap()).unwrap();
            // Every address of a subnet on the loopback interface is local.
            for ip in
                ["127.0.0.9", "::1", "192.0.2.2", "192.0.2.77", "::ffff:192.0.2.2", "2001:db8::2"]
            {
                assert!(is_local(ip), "{ip}");
            }
            for ip in ["198.51.100.1", "::ffff:198.51.100.1", "2001:db8::3"] {
                assert!(!is_local(ip), "{ip}");
            }
        });
    }
}
