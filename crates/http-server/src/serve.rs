//! The accept loop.

mod connection_service;

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use mezzo_access::Acceptor;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};

use self::connection_service::serve_connection;
use crate::audience::Audience;
use crate::browser::web_pages::PageRules;
use crate::connections::connection_limiter::ConnectionLimiter;
use crate::limits::{ACCEPT_PAUSE, Limits};
use crate::memory::budget::Budget;
use crate::memory::unread_responses::UnreadResponses;

/// Response to a peer that is refused at the connection limit.
const AT_LIMIT_RESPONSE: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\n\
    Content-Type: text/plain; charset=utf-8\r\nRetry-After: 1\r\nContent-Length: 47\r\n\r\n\
    too many connections are open; try again later\n";

/// The settings and resources that all connections of one listener share.
struct Server {
    audience: Audience,
    limits: Limits,
    budget: Budget,
    unread: UnreadResponses,
    acceptor: Option<Acceptor>,
    pages: PageRules,
}

/// Serves connections until the future is dropped, which closes all connections.
///
/// With an `acceptor`, connections use TLS, and the client's [`CertificateIdentity`] is added to
/// each request's extensions. The extensions also hold the connection's addresses, as
/// [`SocketAddresses`]. Requests that `pages` refuses do not reach the router, nor do non-gRPC
/// requests to the path of a gRPC method.
///
/// [`CertificateIdentity`]: mezzo_access::CertificateIdentity
/// [`SocketAddresses`]: mezzo_access::SocketAddresses
pub async fn serve(
    listener: TcpListener,
    audience: impl Into<Audience>,
    limits: Limits,
    limiter: ConnectionLimiter,
    budget: Budget,
    acceptor: Option<Acceptor>,
    pages: PageRules,
) -> Infallible {
    let unread = UnreadResponses::new(limits.unread);
    let server = Server { audience: audience.into(), limits, budget, unread, acceptor, pages };

    // Dropping the set aborts its tasks.
    let mut connections = tokio::task::JoinSet::new();
    let mut has_failed = false;
    loop {
        // Both arms are cancel-safe.
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            // The peer disconnected before it was accepted.
            Err(error) if is_peer_error(&error) => continue,
            Err(error) => {
                recover_from_accept_error(&limiter, &error, has_failed).await;
                has_failed = true;
                continue;
            }
        };
        has_failed = false;

        let Some(permit) = limiter.admit() else {
            // Tell the peer that the connection limit is reached (503). This is best effort: the
            // response is dropped if the socket cannot take it without waiting.
            let _ = stream.try_write(AT_LIMIT_RESPONSE);
            continue;
        };

        if let Err(error) = set_tcp_options(&stream, limits.peer) {
            tracing::debug!(%error, "could not set the TCP options of an accepted connection");
        }
        connections.spawn(serve_connection(&server, stream, permit));
    }
}

/// Handles a failed `accept`, which probably means that the process has run out of file
/// descriptors. New connections wait in the listen backlog meanwhile.
async fn recover_from_accept_error(
    limiter: &ConnectionLimiter,
    error: &io::Error,
    is_repeated: bool,
) {
    // Close a connection to free a descriptor, but only if `accept` fails twice in a row. On Linux,
    // `accept` fails as soon as the last descriptor is taken, even if no client is waiting. The
    // connection that just took that descriptor still looks idle, so it could be closed before its
    // request is read.
    if is_repeated {
        limiter.evict();
    }
    limiter.report_failure(error);

    // Sleep to avoid a busy loop, because the kernel does not signal when a descriptor is free.
    tokio::time::sleep(ACCEPT_PAUSE).await;
}

fn is_peer_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
    )
}

/// Sets `TCP_NODELAY`, because events are small and latency-sensitive, and makes the kernel drop
/// unresponsive peers.
///
/// # Errors
/// The kernel refuses an option.
pub fn set_tcp_options(stream: &TcpStream, peer_timeout: Duration) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_user_timeout(Some(peer_timeout))?;

    // The kernel checks `TCP_USER_TIMEOUT` on an idle connection only when a keepalive probe is
    // due. Use a short probe interval, so that a dead peer is dropped soon after the timeout. The
    // kernel's minimum is one second.
    let interval = (peer_timeout / 3).max(Duration::from_secs(1));
    let probes =
        TcpKeepalive::new().with_time(peer_timeout).with_interval(interval).with_retries(3);
    socket.set_tcp_keepalive(&probes)
}
