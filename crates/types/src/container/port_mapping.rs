//! Ports of the agent's machine that lead to ports of a container.

use super::ContainerError;

/// A port of the agent's machine whose traffic goes to a port of a container. Neither port is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortMapping {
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
    pub(super) fn parse(host: u32, container: u32, protocol: &str) -> Result<Self, ContainerError> {
        let port = |field: &str, number: u32| {
            u16::try_from(number).ok().filter(|&port| port != 0).ok_or_else(|| {
                ContainerError::new(format!("{field} {number}"), "it must be between 1 and 65535")
            })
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
            host_port: port("host_port", host)?,
            container_port: port("container_port", container)?,
            protocol,
        })
    }
}
