//! Ports of the agent's machine that lead to ports of a container.
//!
//! In messages and stored records, the `protocol` of a mapping also holds its host address, as in
//! `tcp@127.0.0.1`.

use std::fmt;
use std::net::IpAddr;

use super::ContainerError;

/// A port of the agent's machine whose traffic goes to a port of a container. Neither port is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortMapping {
    /// The only address on which the port is open; `None` for all addresses of the machine.
    pub host_ip: Option<IpAddr>,
    pub host_port: u16,
    pub container_port: u16,
    pub protocol: PortProtocol,
}

/// Transport protocol of a [`PortMapping`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortProtocol {
    #[default]
    Tcp,
    Udp,
}

impl PortProtocol {
    /// Returns `tcp` or `udp`.
    pub fn as_str(self) -> &'static str {
        match self {
            PortProtocol::Tcp => "tcp",
            PortProtocol::Udp => "udp",
        }
    }
}

impl PortMapping {
    /// Validates the fields of a port mapping message.
    ///
    /// # Errors
    /// Names the first invalid port, address or protocol.
    pub fn parse(host: u32, container: u32, protocol: &str) -> Result<Self, ContainerError> {
        let port = |field: &str, number: u32| {
            u16::try_from(number).ok().filter(|&port| port != 0).ok_or_else(|| {
                ContainerError::new(format!("{field} {number}"), "it must be between 1 and 65535")
            })
        };

        let (protocol, host_ip) = match protocol.split_once('@') {
            Some((protocol, address)) => (protocol, parse_host_ip(address)?),
            None => (protocol, None),
        };
        let protocol = match protocol.to_ascii_lowercase().as_str() {
            "" | "tcp" => PortProtocol::Tcp,
            "udp" => PortProtocol::Udp,
            _ => {
                let field = "the protocol of a port mapping";
                return Err(ContainerError::with_value(field, protocol, "use tcp or udp"));
            }
        };

        Ok(PortMapping {
            host_ip,
            host_port: port("host_port", host)?,
            container_port: port("container_port", container)?,
            protocol,
        })
    }

    /// Returns the field `protocol` of a port mapping message.
    pub fn protocol_field(protocol: impl fmt::Display, host_ip: Option<IpAddr>) -> String {
        match host_ip {
            Some(address) => format!("{protocol}@{address}"),
            None => protocol.to_string(),
        }
    }

    /// Checks that tasks may publish ports on `address`, provided that their machine has it.
    ///
    /// # Errors
    /// The address is reserved, or NAT does not work for it.
    pub fn check_host_ip(address: IpAddr) -> Result<(), ContainerError> {
        let rule = match address {
            IpAddr::V4(ip) => match ip.octets() {
                [127, 0, 53, _] => "it is reserved for the agent's DNS server; use another address",
                [127, 0, 0, 53 | 54] => "it is reserved for systemd-resolved; use another address",
                [224..=239, ..] | [127 | 255, 255, 255, 255] => "use a unicast address",
                _ => return Ok(()),
            },
            IpAddr::V6(ip) if ip.is_multicast() => "use a unicast address",
            IpAddr::V6(ip) if ip.to_ipv4_mapped().is_some() => "write it as an IPv4 address",
            IpAddr::V6(ip) if ip.is_loopback() || ip.is_unicast_link_local() => {
                "the kernel does not forward its packets; use 127.0.0.1 or a routable address"
            }
            IpAddr::V6(_) => return Ok(()),
        };
        Err(ContainerError::new(format!("the host address {address}"), rule))
    }

    /// Returns whether a packet could match both mappings.
    pub(super) fn overlaps(&self, other: &PortMapping) -> bool {
        (self.host_port, self.protocol) == (other.host_port, other.protocol)
            && self.host_ip.zip(other.host_ip).is_none_or(|(own, other)| own == other)
    }
}

/// Returns `None` for `0.0.0.0` and `::`, which stand for all addresses.
fn parse_host_ip(text: &str) -> Result<Option<IpAddr>, ContainerError> {
    let address: IpAddr = text.parse().map_err(|_| {
        ContainerError::with_value("the host address", text, "use an IP address such as 127.0.0.1")
    })?;
    PortMapping::check_host_ip(address)?;
    Ok((!address.is_unspecified()).then_some(address))
}
