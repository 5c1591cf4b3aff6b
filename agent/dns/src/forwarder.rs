//! Passes queries for other names to the host's resolvers, unchanged and without a cache.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hickory_proto::op::{Header, ResponseCode};
use hickory_proto::serialize::binary::BinDecodable;
use moka::sync::Cache;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{sleep, timeout};

use crate::clients::Transport;
use crate::host::{PORT, is_agent_address};
use crate::server::{DATAGRAM_BYTES_MAX, read_message, write_message};

/// Time after which a query reads `/etc/resolv.conf` again, because DHCP and VPN clients change it.
const RELOAD_AFTER: Duration = Duration::from_secs(5);
/// Number of resolvers in `/etc/resolv.conf` that the C library uses.
const RESOLVERS_MAX: usize = 3;
/// The default of the C library.
const DEFAULT_RESOLVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), PORT);
/// Head start of each resolver over the next.
const STAGGER: Duration = Duration::from_secs(1);
/// Time after which a query fails. Clients wait five seconds by default.
const QUERY_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub(crate) struct Forwarder {
    configured: Arc<[SocketAddr]>,
    of_host: Cache<(), Arc<[SocketAddr]>>,
}

impl Forwarder {
    pub(crate) fn new(configured: Vec<SocketAddr>) -> Self {
        Self {
            configured: configured.into(),
            of_host: Cache::builder().time_to_live(RELOAD_AFTER).build(),
        }
    }

    /// Returns the first response that is neither a failure nor a refusal.
    pub(crate) async fn forward(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let resolvers = if self.configured.is_empty() {
            self.of_host
                .optionally_get_with((), host_resolvers)
                .unwrap_or_else(|| [DEFAULT_RESOLVER].into())
        } else {
            Arc::clone(&self.configured)
        };

        let mut attempts = FuturesUnordered::new();
        for (position, &resolver) in (0..).zip(resolvers.iter()) {
            attempts
                .push(timeout(QUERY_TIMEOUT, ask(resolver, STAGGER * position, query, transport)));
        }

        while let Some(attempt) = attempts.next().await {
            if let Ok(Ok(response)) = attempt
                && is_usable(&response)
            {
                return Some(response);
            }
        }
        None
    }
}

/// Returns `None` if the file names no resolver. That result must not be cached, because a program
/// may be rewriting the file.
fn host_resolvers() -> Option<Arc<[SocketAddr]>> {
    let text = std::fs::read("/etc/resolv.conf").unwrap_or_default();
    let mut addresses = Vec::from_iter(
        resolv_conf::Config::parse_with_errors(&text).0.nameservers.iter().map(IpAddr::from),
    );
    // The operator may have listed an agent in the file, and queries must not circle.
    addresses.retain(|address| !is_agent_address(address));
    let resolvers = addresses.iter().take(RESOLVERS_MAX).map(|ip| SocketAddr::new(*ip, PORT));
    (!addresses.is_empty()).then(|| resolvers.collect())
}

async fn ask(
    resolver: SocketAddr,
    delay: Duration,
    query: &[u8],
    transport: Transport,
) -> io::Result<Vec<u8>> {
    if !delay.is_zero() {
        sleep(delay).await;
    }

    if transport == Transport::Tcp {
        let mut stream = TcpStream::connect(resolver).await?;
        write_message(&mut stream, query).await?;
        return read_message(&mut stream, usize::MAX).await;
    }

    // A new socket has a random port, which makes responses hard to forge (RFC 5452).
    let any: IpAddr = if resolver.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(resolver).await?;
    socket.send(query).await?;

    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let length = socket.recv(&mut buffer).await?;
        let has_same_id = buffer[..length].first_chunk::<2>() == query.first_chunk();
        if has_same_id {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

fn is_usable(response: &[u8]) -> bool {
    Header::from_bytes(response).is_ok_and(|header| {
        !matches!(header.metadata.response_code, ResponseCode::ServFail | ResponseCode::Refused)
    })
}
