//! Looks up TCP sockets in the kernel's tables `/proc/net/tcp` and `/proc/net/tcp6`.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

const TCP: &str = "/proc/thread-self/net/tcp";
const TCP6: &str = "/proc/thread-self/net/tcp6";

/// States of a socket, as the tables show them.
const SYN_SENT: &str = "02";
const LISTEN: &str = "0A";

/// One end of a TCP connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Socket {
    pub(crate) user: u32,
    /// Zero if no process owns the socket, because the connection is closed or not yet accepted.
    pub(crate) inode: u64,
    pub(crate) is_connecting: bool,
    /// The owner of the socket that listens at this socket's address. Root counts only if no other
    /// user listens there.
    pub(crate) listener: Option<u32>,
}

/// Finds the socket with these addresses. Prefers a socket that a process owns.
pub(crate) fn find(local: SocketAddr, remote: SocketAddr) -> io::Result<Option<Socket>> {
    let with_ip = |address: SocketAddr, ip: IpAddr| SocketAddr::new(ip, address.port());
    let (IpAddr::V4(local_ip), IpAddr::V4(remote_ip)) =
        (local.ip().to_canonical(), remote.ip().to_canonical())
    else {
        return find_in(TCP6, local, remote);
    };

    let found = find_in(TCP, with_ip(local, local_ip.into()), with_ip(remote, remote_ip.into()))?;
    if found.is_some_and(|socket| socket.inode != 0) {
        return Ok(found);
    }

    // Dual-stack sockets are listed in `tcp6`, with IPv4-mapped addresses.
    let mapped = |address, ip: Ipv4Addr| with_ip(address, ip.to_ipv6_mapped().into());
    Ok(find_in(TCP6, mapped(local, local_ip), mapped(remote, remote_ip))?.or(found))
}

fn find_in(path: &str, local: SocketAddr, remote: SocketAddr) -> io::Result<Option<Socket>> {
    let table = match File::open(path) {
        Ok(table) => BufReader::new(table),
        // The table `tcp6` is missing if the kernel has no IPv6.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };

    let unspecified_ip =
        if local.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let listener_pattern = |address| {
        format!(
            " {} {} {LISTEN} ",
            format_address(address),
            format_address(SocketAddr::new(unspecified_ip, 0))
        )
    };
    let exact = listener_pattern(local);
    let wildcard = listener_pattern(SocketAddr::new(unspecified_ip, local.port()));
    let connection_pattern = format!(" {} {} ", format_address(local), format_address(remote));

    let mut exact_listener = None;
    let mut wildcard_listener = None;
    // The table lists the listening sockets first.
    for line in table.lines() {
        let line = line?;
        if line.contains(&connection_pattern) {
            // Like the kernel, prefer a listener with the exact address.
            return Ok(Some(Socket {
                listener: exact_listener.or(wildcard_listener),
                ..parse(&line)?
            }));
        } else if line.contains(&exact) {
            exact_listener = exact_listener.max(Some(parse(&line)?.user));
        } else if line.contains(&wildcard) {
            wildcard_listener = wildcard_listener.max(Some(parse(&line)?.user));
        }
    }
    Ok(None)
}

fn parse(line: &str) -> io::Result<Socket> {
    // The columns are: sl, local, remote, state, queues, timer, retransmits, uid, timeout, inode, …
    let mut columns = line.split_ascii_whitespace();
    let is_connecting = columns.nth(3) == Some(SYN_SENT);
    let user = columns.nth(3).and_then(|user| user.parse().ok());
    let inode = columns.nth(1).and_then(|inode| inode.parse().ok());
    let (Some(user), Some(inode)) = (user, inode) else {
        return Err(io::Error::other(format!(
            "could not parse a line of /proc/net/tcp or /proc/net/tcp6: '{line}'"
        )));
    };
    Ok(Socket { user, inode, is_connecting, listener: None })
}

/// Formats an address as in `/proc/net/tcp`: 32-bit words in native byte order.
fn format_address(address: SocketAddr) -> String {
    let word = |bytes: [u8; 4]| format!("{:08X}", u32::from_ne_bytes(bytes));
    let ip = match address.ip() {
        IpAddr::V4(ip) => word(ip.octets()),
        IpAddr::V6(ip) => {
            let [a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p] = ip.octets();
            [[a, b, c, d], [e, f, g, h], [i, j, k, l], [m, n, o, p]].map(word).concat()
        }
    };
    format!("{ip}:{:04X}", address.port())
}
