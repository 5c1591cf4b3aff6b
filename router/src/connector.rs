//! Opens all connections to backends, for requests and for probes.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use http::uri::Authority;
use mezzo_types::AddressScope;
use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream, lookup_host};

use crate::limits::SEGMENT_BYTES_MAX;

/// Keeps clients away from the servers that only the router's machine should reach. Agents report
/// the addresses of backends, and may lie.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Connector {
    pub(crate) refuses_loopback: bool,
}

impl Connector {
    pub(crate) fn allows(self, address: SocketAddr) -> bool {
        AddressScope::of(address.ip()).is_allowed(!self.refuses_loopback)
    }

    /// Checks each resolved address, because a name can change at any time. A forbidden backend
    /// counts as refusing, so requests go to the other backends.
    pub(crate) async fn connect(self, backend: &Authority) -> io::Result<TcpStream> {
        let mut addresses = Vec::from_iter(lookup_host(backend.as_str()).await?);
        addresses.retain(|address| self.allows(*address));

        let mut last_error = None;
        for address in addresses {
            match connect_to(address).await {
                Ok(stream) => return Ok(stream),
                Err(error) => last_error = Some(error),
            }
        }

        Err(last_error.unwrap_or_else(|| {
            let message = format!("the backend {backend} has no routable address");
            io::Error::new(ErrorKind::ConnectionRefused, message)
        }))
    }
}

async fn connect_to(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if !address.ip().is_loopback() {
        SockRef::from(&socket).set_tcp_mss(SEGMENT_BYTES_MAX)?;
    }
    socket.connect(address).await
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn refuses_every_spelling_of_loopback() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = server.local_addr().unwrap().port();

        for host in ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]", "0.0.0.0", "2130706433"] {
            let backend = format!("{host}:{port}").parse().unwrap();
            let error = Connector { refuses_loopback: true }.connect(&backend).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{host}");
        }
    }
}
