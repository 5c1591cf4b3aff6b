//! The networks that a container asks for, and the addresses that it gets.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU64;

use mezzo_types::segment_keys;
use serde::{Deserialize, Serialize};

use crate::NetworkError;

/// Maximum number of networks of a container. Each network runs several plugins during the launch.
const MAX_NETWORKS: usize = 8;

/// Maximum number of port mappings of a container. Each mapping needs a file descriptor of the
/// agent.
const MAX_PORT_MAPPINGS: usize = 256;

/// Name of the built-in network that stays on one machine.
pub const BRIDGE: &str = "bridge";

/// Name of the built-in network that spans the machines.
pub const CLUSTER: &str = "cluster";

/// Description of a network namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// The networks of `eth0`, `eth1` and so on: one built-in network, or CNI networks. Without
    /// networks, the namespace has only a loopback interface.
    pub networks: Vec<Membership>,
    /// Limits for each interface.
    pub bandwidth: Bandwidth,
    /// Port on which [`Services::serve_api`](crate::Services::serve_api) listens inside the
    /// namespace, if any.
    pub api_port: Option<u16>,
    /// Keeps the namespace alive without a process, as a file that has the container's id as its
    /// name.
    pub pin: bool,
    /// Domains that come first in [`Dns::search`].
    pub search_domains: Vec<String>,
    /// Names that only this container resolves, with their targets.
    pub links: BTreeMap<String, String>,
}

impl Request {
    pub(crate) fn ports(&self) -> impl Iterator<Item = &PortMapping> {
        self.networks.iter().flat_map(|network| &network.ports)
    }

    pub(crate) fn validate(&self) -> Result<(), NetworkError> {
        for (items, count, limit) in [
            ("networks", self.networks.len(), MAX_NETWORKS),
            ("port mappings", self.ports().count(), MAX_PORT_MAPPINGS),
        ] {
            if count > limit {
                return Err(NetworkError::TooMany { items, count, limit });
            }
        }

        if self.ports().any(|mapping| mapping.host_port == 0 || mapping.container_port == 0) {
            return Err(NetworkError::PortZero);
        }
        Ok(())
    }
}

/// A network to join.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    pub name: String,
    pub ports: Vec<PortMapping>,
    /// Fixed addresses to ask the CNI plugins for. The built-in networks refuse fixed addresses.
    pub addresses: Vec<IpAddr>,
    /// Keys and values for the CNI plugins.
    pub labels: Vec<(String, String)>,
    /// Selects the network [`CLUSTER`], unless a CNI network is called `name`.
    pub cluster: Option<Access>,
}

/// The identity and the policy of a container on the cluster network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    pub role: String,
    pub clients: Clients,
    /// The segments of the role that the container is in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub segments: Vec<String>,
    /// True if the container may connect only to addresses of the cluster network.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_internal: bool,
}

impl Access {
    /// Returns the entries of [`Clients::Roles`] that let this container connect.
    pub(crate) fn own_roles(&self) -> impl Iterator<Item = String> {
        segment_keys(&self.role, &self.segments).chain([self.role.clone()])
    }

    /// Returns `None` if all clients may connect.
    pub(crate) fn allowed_roles(&self, isolate_roles: bool) -> Option<&[String]> {
        match &self.clients {
            Clients::Default if isolate_roles => Some(std::slice::from_ref(&self.role)),
            Clients::Default | Clients::All => None,
            Clients::Roles(roles) => Some(roles),
        }
    }
}

/// The clients that may connect to a container's address. Mapped ports are open to all clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Clients {
    /// Depends on [`ClusterSettings::isolate_roles`](crate::ClusterSettings::isolate_roles).
    #[default]
    Default,
    All,
    /// The containers on the cluster network that have one of these roles. Here and in all filters,
    /// the [key](segment_keys) of a segment counts as a role.
    Roles(Vec<String>),
}

/// Forwards a port of the host to a container. The JSON form is that of CNI's `portMappings`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PortMapping {
    /// The only address on which the port is open; `None` for all addresses of the host.
    #[serde(rename = "hostIP", skip_serializing_if = "Option::is_none")]
    pub host_ip: Option<IpAddr>,
    pub host_port: u16,
    pub container_port: u16,
    pub protocol: Protocol,
}

/// Transport protocol of a [`PortMapping`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    Tcp,
    Udp,
}

impl fmt::Display for Protocol {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        })
    }
}

/// Rate limits, including packet headers. `None` means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Bandwidth {
    pub inbound_bytes_per_second: Option<NonZeroU64>,
    pub outbound_bytes_per_second: Option<NonZeroU64>,
}

/// The result of a [`Request`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// One interface for each network, in the order of the request.
    pub interfaces: Vec<Interface>,
    pub dns: Dns,
    /// Address of the API inside the namespace, if the request had an `api_port`.
    pub api: Option<SocketAddr>,
    /// See [`Request::links`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<String, String>,
}

impl Attachment {
    pub(crate) fn ports(&self) -> impl Iterator<Item = &PortMapping> {
        self.interfaces.iter().flat_map(|interface| &interface.ports)
    }

    /// Returns the IPv4 addresses of all interfaces.
    pub fn addresses_v4(&self) -> impl Iterator<Item = Ipv4Addr> {
        let addresses = self.interfaces.iter().flat_map(|interface| &interface.addresses);
        addresses.filter_map(|address| match address {
            IpAddr::V4(address) => Some(*address),
            IpAddr::V6(_) => None,
        })
    }
}

/// A container's connection to one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    pub network: String,
    pub addresses: Vec<IpAddr>,
    /// The router for the first address, if known. On a built-in network, this is an address of the
    /// host.
    pub gateway: Option<IpAddr>,
    pub ports: Vec<PortMapping>,
    /// Distinguishes the cluster network from a CNI network with the same name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cluster: bool,
    /// See [`Access::segments`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub segments: Vec<String>,
    /// See [`Access::is_internal`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_internal: bool,
}

impl Interface {
    /// Returns whether the network is the bridge network or the cluster network.
    pub fn is_built_in(&self) -> bool {
        self.is_cluster || self.network == BRIDGE
    }

    /// Checks that each mapping leads to an address of this interface. NAT does not translate
    /// between IPv4 and IPv6.
    pub(crate) fn check_address_families(&self) -> Result<(), NetworkError> {
        for address in self.ports.iter().filter_map(|mapping| mapping.host_ip) {
            if !self.addresses.iter().any(|own| own.is_ipv4() == address.is_ipv4()) {
                return Err(NetworkError::AddressFamily { address, network: self.network.clone() });
            }
        }
        Ok(())
    }
}

/// Settings for a container's `resolv.conf`. The JSON form is that of CNI's `dns`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Dns {
    /// The servers that a CNI plugin named, or else the address of
    /// [`Services::serve_dns`](crate::Services::serve_dns). Empty without a network, and for a
    /// container on a CNI network that needs port 53 itself.
    pub nameservers: Vec<IpAddr>,
    pub domain: Option<String>,
    pub search: Vec<String>,
    pub options: Vec<String>,
}
