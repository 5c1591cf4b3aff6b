//! Tests whether the host's firewalls pass the packets of containers.
//!
//! A packet must pass the tables of all programs, so the bridge network's rules cannot overrule
//! Docker or a firewall. The probe sends real packets from a namespace on the network, and so
//! detects any kind of firewall. Only the kernel answers these packets, so a busy agent does not
//! fail a test.
//!
//! The probe uses IPv4 and stays on the machine, so it misses rules that name only an outside
//! interface. It also passes if only one direction of `mezzo*` is allowed. The file `netns.problem`
//! in the runtime directory makes a restarted agent keep the problem and the network; delete that
//! file if the machine no longer needs the network.

use std::io;
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::time::Duration;

use super::gateway::Gateway;
use super::{Lease, firewalls, veth};
use crate::error::{failed_to, log_failure};
use crate::namespace::Namespace;
use crate::services::DNS_PORT;
use crate::{Bandwidth, NetworkError, sysctl};

/// The rules forward a datagram for this port of the gateway to the same port of its sender.
pub(super) const ECHO_PORT: u16 = 7;

/// Time after which a packet counts as dropped. A packet normally arrives before `send` returns.
const TIMEOUT: Duration = Duration::from_millis(250);

/// A container without processes. Its link ends with this value.
pub(super) struct Probe {
    namespace: Namespace,
    address: Ipv4Addr,
    gateway: Ipv4Addr,
}

impl Probe {
    pub(super) fn create(gateway: Gateway, lease: &Lease) -> Result<Self, NetworkError> {
        let address = lease.subnets.address_v4(lease.number);
        // Before Linux 5.14, the lowest address of a subnet is a broadcast address, to which
        // `connect` fails.
        UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))
            .and_then(|socket| socket.connect((address, ECHO_PORT)))
            .map_err(failed_to("create the probe for firewalls, which needs Linux 5.14"))?;

        let namespace = Namespace::create().map_err(failed_to("create a network namespace"))?;
        // The returning datagram comes from the namespace's own address.
        let accept_own_address = || {
            sysctl::set("ipv4/conf/all/accept_local", "1")?;
            sysctl::set("ipv4/conf/all/rp_filter", "0")?;
            sysctl::set("ipv4/conf/default/rp_filter", "0")
        };
        namespace
            .enter(accept_own_address)
            .map_err(failed_to("configure the probe's namespace"))?;

        veth::create(gateway, lease, &namespace, veth::ETHERNET_MTU, Bandwidth::default(), None)?;
        Ok(Self { namespace, address, gateway: lease.subnets.gateway_v4() })
    }

    pub(super) fn namespace(&self) -> &Namespace {
        &self.namespace
    }

    /// Fails with [`NetworkError::ForwardingBlocked`] if the host does not forward packets between
    /// containers.
    pub(super) fn check_forwarding(&self) -> Result<(), NetworkError> {
        let sender = self.namespace.enter(|| UdpSocket::bind((self.address, 0)));
        let is_forwarded = sender.and_then(|sender| self.receives(&sender, self.gateway));
        if is_forwarded.map_err(failed_to("probe the bridge network"))? {
            return Ok(());
        }
        Err(NetworkError::ForwardingBlocked { remedy: firewalls::remedy() })
    }

    /// Fails with [`NetworkError::DnsBlocked`] if containers cannot reach the DNS server, even
    /// after `add_detour`.
    pub(super) fn check_dns(
        &self,
        add_detour: impl FnOnce() -> Result<(), NetworkError>,
    ) -> Result<(), NetworkError> {
        if self.reaches_dns()? {
            return Ok(());
        }

        // To a firewall, the responses to detoured queries are not replies.
        if self.is_reachable_from_host() {
            log_failure(add_detour());
        }

        if self.reaches_dns()? { Ok(()) } else { Err(NetworkError::DnsBlocked) }
    }

    /// Returns whether the host may send a packet to a container that is not a reply.
    fn is_reachable_from_host(&self) -> bool {
        let sender = UdpSocket::bind((self.gateway, 0));
        sender.and_then(|sender| self.receives(&sender, self.address)).unwrap_or(false)
    }

    /// Returns whether a container can connect to the DNS server.
    fn reaches_dns(&self) -> Result<bool, NetworkError> {
        let server = (self.gateway, DNS_PORT).into();
        let connect = || Ok(TcpStream::connect_timeout(&server, TIMEOUT).is_ok());
        self.namespace.enter(connect).map_err(failed_to("probe the bridge network"))
    }

    /// Returns whether a datagram from `sender` to `destination` arrives in the namespace.
    fn receives(&self, sender: &UdpSocket, destination: Ipv4Addr) -> io::Result<bool> {
        let receiver = self.namespace.enter(|| UdpSocket::bind((self.address, ECHO_PORT)))?;
        receiver.set_read_timeout(Some(TIMEOUT))?;
        sender.send_to(&[0], (destination, ECHO_PORT))?;
        match receiver.recv(&mut [0]) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            received => received.map(|_| true),
        }
    }
}
