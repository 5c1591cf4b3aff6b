//! Detects that the machine is running out of ephemeral ports, which executors need to connect to
//! the agent.
//!
//! A single free port proves nothing, because a task can release a port for the agent's probe and
//! take it back afterwards. The agent therefore probes a random sample of all ports.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::net::TcpSocket;

/// Maximum number of ports to probe. The probes run in the event loop, and each probe takes a few
/// system calls.
const SAMPLES: usize = 256;
/// Number of samples that must be free. An eighth of the default range is about 3500 ports.
const MIN_FREE_SAMPLES: usize = SAMPLES / 8;

/// Returns whether nearly all of `ports` are in use. Returns `false` if `ports` is empty.
pub(super) fn are_scarce(ports: &[u16]) -> bool {
    if ports.is_empty() {
        return false;
    }
    let random = RandomState::new();
    let samples = (0..SAMPLES).map(|index| ports[random.hash_one(index) as usize % ports.len()]);
    samples.filter(|port| !is_in_use(*port)).take(MIN_FREE_SAMPLES).count() < MIN_FREE_SAMPLES
}

/// Returns whether any TCP socket uses `port`. An IPv6-only socket keeps IPv4 clients from using
/// its port too.
fn is_in_use(port: u16) -> bool {
    // Without `SO_REUSEADDR`, the wildcard address conflicts with every socket of its family on
    // that port.
    let conflicts = |socket: io::Result<TcpSocket>, wildcard: IpAddr| {
        let bound = socket.and_then(|socket| socket.bind(SocketAddr::new(wildcard, port)));
        bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
    };
    conflicts(TcpSocket::new_v4(), Ipv4Addr::UNSPECIFIED.into())
        || conflicts(TcpSocket::new_v6(), Ipv6Addr::UNSPECIFIED.into())
}
