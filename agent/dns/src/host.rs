//! The sockets for the host and for tasks on its network.
//!
//! `resolv.conf` cannot name a port, so each agent of a machine takes port 53 of another loopback
//! address.
//!
//! If another server has port 53 of all addresses, the agent logs a warning, and tasks on the
//! host's network use the host's resolvers. Such a server cannot start while the agent runs.

use std::io;
use std::net::{self, IpAddr, Ipv4Addr};

use tokio::net::{TcpListener, UdpSocket};

/// The port of DNS.
pub const PORT: u16 = 53;

/// Bound sockets on port 53 of an address in 127.0.53.0/24.
#[derive(Debug)]
pub struct HostSockets {
    pub address: IpAddr,
    pub udp: UdpSocket,
    pub tcp: TcpListener,
}

impl HostSockets {
    /// Binds `preferred`, or else the first free address.
    ///
    /// # Errors
    /// No address is free, for example because another server listens on port 53 of all addresses.
    pub async fn bind(preferred: Option<IpAddr>) -> io::Result<Self> {
        let all = (1..u8::MAX).map(|host| Ipv4Addr::new(127, 0, 53, host).into());
        for address in preferred.filter(is_agent_address).into_iter().chain(all) {
            match Self::bind_at(address).await {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                result => return result,
            }
        }
        Err(io::ErrorKind::AddrInUse.into())
    }

    /// Takes over bound, non-blocking sockets.
    ///
    /// # Errors
    /// The runtime cannot watch the sockets.
    pub fn from_std(udp: net::UdpSocket, tcp: net::TcpListener) -> io::Result<Self> {
        let address = udp.local_addr()?.ip();
        Ok(Self { address, udp: UdpSocket::from_std(udp)?, tcp: TcpListener::from_std(tcp)? })
    }

    async fn bind_at(address: IpAddr) -> io::Result<Self> {
        let udp = UdpSocket::bind((address, PORT)).await?;
        Ok(Self { address, udp, tcp: TcpListener::bind((address, PORT)).await? })
    }
}

pub(crate) fn is_agent_address(address: &IpAddr) -> bool {
    matches!(address, IpAddr::V4(address) if matches!(address.octets(), [127, 0, 53, _]))
}
