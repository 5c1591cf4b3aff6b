//! The agent's services for containers, which cannot reach the host's loopback interface.

use std::io;
use std::net::{self, IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::Path;

use futures::future::BoxFuture;
use ipnet::Ipv4Net;
use tokio::net::{TcpListener, UdpSocket};
use tokio_util::task::AbortOnDropHandle;

use crate::Attachment;
use crate::namespace::Namespace;

/// Address of the services inside a container's namespace. Docker has its DNS server at the same
/// address.
pub(crate) const LOCAL_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));

pub(crate) const DNS_PORT: u16 = 53;

/// The containers that share a pair of DNS sockets.
#[derive(Debug, Clone, Copy)]
pub enum DnsClients<'a> {
    /// The whole bridge network.
    Bridge,
    /// This agent's part of the cluster network.
    Cluster,
    /// The container with this id, which is on CNI networks.
    Container(&'a str),
}

/// Serves sockets that only containers can reach. [`Networks`](crate::Networks) spawns the returned
/// futures, and drops them when the sockets are no longer needed. An open socket keeps its
/// namespace alive.
pub trait Services: Send + Sync {
    /// Answers the DNS queries of `clients`. May keep the sockets open until
    /// [`close_dns`](Self::close_dns), also beyond the end of this process.
    fn serve_dns(
        &self,
        clients: DnsClients<'_>,
        udp: UdpSocket,
        tcp: TcpListener,
    ) -> BoxFuture<'static, ()>;

    /// Returns false if [`serve_dns`](Self::serve_dns) only closes the sockets.
    fn has_dns(&self) -> bool {
        true
    }

    /// Returns the sockets that the agent's previous run has served for `clients`, if they are
    /// still open.
    fn inherit_dns(&self, _clients: DnsClients<'_>) -> Option<(net::UdpSocket, net::TcpListener)> {
        None
    }

    /// Announces the address ranges of a built-in network, until [`close_dns`](Self::close_dns).
    fn set_dns_ranges(&self, _clients: DnsClients<'_>, _ranges: Vec<Ipv4Net>) {}

    /// Closes the sockets that were kept open for `clients`, if any.
    fn close_dns(&self, _clients: DnsClients<'_>) {}

    /// Announces a container of the cluster network, before the server can get its queries.
    fn add_dns_client(&self, _role: &str, _attachment: &Attachment) {}

    /// Forgets a container of the cluster network, before its address is free.
    fn remove_dns_client(&self, _attachment: &Attachment) {}

    /// Returns the addresses behind a cluster name, if the master knows an address for each live
    /// task that the name lists.
    fn look_up_peers<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, Option<Vec<Ipv4Addr>>> {
        Box::pin(async { None })
    }

    /// Drops the cached answers of the names that differ from `name` at most in their first label.
    fn forget_dns_siblings(&self, _name: &str) {}

    /// Serves the API inside the namespace of container `id`. The peers have loopback addresses,
    /// but must not be trusted like processes of the host.
    fn serve_api(
        &self,
        id: &str,
        listener: TcpListener,
        namespace: Namespace,
    ) -> BoxFuture<'static, ()>;
}

/// The sockets of a DNS server.
pub(crate) struct DnsSockets(net::UdpSocket, net::TcpListener);

impl DnsSockets {
    /// Binds the first free port of `ports`.
    pub(crate) fn bind_any(ip: IpAddr, ports: Range<u16>) -> io::Result<Self> {
        for port in ports {
            match Self::bind((ip, port).into()) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                sockets => return sockets,
            }
        }
        Err(io::ErrorKind::AddrInUse.into())
    }

    fn bind(address: SocketAddr) -> io::Result<Self> {
        let udp = net::UdpSocket::bind(address)?;
        udp.set_nonblocking(true)?;
        Ok(Self(udp, listen(address)?))
    }

    /// Returns the sockets of the agent's previous run, if they listen at `ip`.
    pub(crate) fn inherit(
        services: &dyn Services,
        clients: DnsClients<'_>,
        ip: IpAddr,
    ) -> Option<Self> {
        let (udp, tcp) = services.inherit_dns(clients)?;
        (udp.local_addr().ok()?.ip() == ip).then_some(Self(udp, tcp))
    }

    pub(crate) fn port(&self) -> io::Result<u16> {
        Ok(self.0.local_addr()?.port())
    }

    pub(crate) fn serve(
        self,
        services: &dyn Services,
        clients: DnsClients<'_>,
    ) -> io::Result<AbortOnDropHandle<()>> {
        let server = services.serve_dns(
            clients,
            UdpSocket::from_std(self.0)?,
            TcpListener::from_std(self.1)?,
        );
        Ok(AbortOnDropHandle::new(tokio::spawn(server)))
    }
}

/// Starts the services that `attachment` expects inside the namespace that is pinned at `pin`.
pub(crate) fn serve_inside(
    services: &dyn Services,
    id: &str,
    pin: &Path,
    attachment: &Attachment,
) -> io::Result<Vec<AbortOnDropHandle<()>>> {
    let mut servers = Vec::new();
    if let Some(address) = attachment.api {
        let namespace = Namespace::open(pin)?;
        let listener = TcpListener::from_std(namespace.enter(|| listen(address))?)?;
        servers.push(AbortOnDropHandle::new(tokio::spawn(
            services.serve_api(id, listener, namespace),
        )));
    }

    if attachment.dns.nameservers.contains(&LOCAL_ADDRESS) {
        let clients = DnsClients::Container(id);
        let sockets = match DnsSockets::inherit(services, clients, LOCAL_ADDRESS) {
            Some(sockets) => sockets,
            None => Namespace::open(pin)?
                .enter(|| DnsSockets::bind((LOCAL_ADDRESS, DNS_PORT).into()))?,
        };
        servers.push(sockets.serve(services, clients)?);
    }

    Ok(servers)
}

fn listen(address: SocketAddr) -> io::Result<net::TcpListener> {
    let listener = net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}
