//! TCP connections to servers whose names resolve to several addresses.
//!
//! `localhost`, for example, is both `::1` and 127.0.0.1. The server may listen on only one
//! address, while another user's program accepts connections on the other and never responds. With
//! a fixed order, every retry could reach that program. Each attempt therefore starts at a random
//! address.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use crate::client::identity::PlaintextPolicy;
use crate::local::local_server;

/// Time to wait for a connection to one of a host's addresses before trying the next address. The
/// last address has no such limit. Browsers use a similarly short delay (Happy Eyeballs, RFC 8305).
const ADDRESS_TIMEOUT: Duration = Duration::from_millis(300);

/// Connects to the first address of `host:port` that accepts the connection.
///
/// # Errors
/// The host has no address, or all addresses failed. The error is from the last address.
pub async fn dial(server: &str) -> io::Result<TcpStream> {
    dial_with_policy(server, PlaintextPolicy::AnyServer).await
}

/// Like [`dial`], but skips an address if the server there is not trusted to receive the client's
/// credentials unencrypted. `policy` says which servers are refused; see [`PlaintextPolicy`].
pub(crate) async fn dial_with_policy(
    server: &str,
    policy: PlaintextPolicy,
) -> io::Result<TcpStream> {
    let mut addresses: Vec<SocketAddr> = lookup_host(server).await?.collect();
    if addresses.len() > 1 {
        // Choose a random first address. Each `RandomState` has a different seed, so its hash
        // serves as a random number.
        let first = RandomState::new().hash_one(()) as usize % addresses.len();
        addresses.rotate_left(first);
    }

    let last = addresses.last().copied();
    let mut last_error =
        io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve to any IP address");
    for address in addresses {
        let connecting = async {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(stream)
        };
        let connected = if last == Some(address) {
            // The last address gets no timeout here; the caller applies its own timeout.
            connecting.await
        } else {
            timeout(ADDRESS_TIMEOUT, connecting).await.unwrap_or_else(|e| Err(e.into()))
        };

        let checked = match connected {
            Ok(stream) => check_server(&stream, policy).await.map(|()| stream),
            Err(error) => Err(error),
        };
        match checked {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

async fn check_server(stream: &TcpStream, policy: PlaintextPolicy) -> io::Result<()> {
    if policy == PlaintextPolicy::AnyServer {
        return Ok(());
    }

    let local = stream.local_addr()?.ip();
    let peer = stream.peer_addr()?.ip();
    if policy == PlaintextPolicy::TrustedLocalOnly && local != peer {
        return Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            "refusing an unencrypted connection to a master on another machine; give the masters \
             TLS certificates (--tls-cert), or pass --insecure if you trust the network and all \
             users of the masters' machines",
        ));
    }
    local_server::check(stream).await
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn reaches_server_when_another_program_holds_its_other_address() {
        let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = server.local_addr().expect("an address").port();
        let name = format!("localhost:{port}");
        if lookup_host(&name).await.expect("localhost should resolve").count() == 1 {
            // `localhost` has only an IPv4 address on this machine, so the choice between addresses
            // cannot be tested.
            dial(&name).await.expect("connects");
            return;
        }

        let silent = TcpListener::bind(("::1", port)).await.expect("the other address is free");
        let mut server_hits = 0;
        for _ in 0..64 {
            server_hits += usize::from(
                dial(&name).await.expect("connects").peer_addr().is_ok_and(|peer| peer.is_ipv4()),
            );
        }
        assert!(
            (1..64).contains(&server_hits),
            "{server_hits} of 64 attempts began with the server"
        );
        drop(silent);
    }
}
