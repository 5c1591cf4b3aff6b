//! Name resolution in a container.

use std::net::IpAddr;

use super::ContainerError;

/// Changes to a container's `/etc/resolv.conf` and `/etc/hosts`. An empty list keeps the host's
/// setting. No string contains white space.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DnsRequest {
    pub servers: Vec<IpAddr>,
    /// Search domains. The domain `.` only removes those of the host.
    pub search: Vec<String>,
    /// Options of resolv.conf(5), such as `ndots:2`.
    pub options: Vec<String>,
    /// Additional entries of `/etc/hosts`. `None` stands for the address at which the container
    /// reaches its host.
    pub hosts: Vec<(String, Option<IpAddr>)>,
}

impl DnsRequest {
    pub(super) fn read_parameter(
        &mut self,
        key: &str,
        value: &str,
        invalid: impl Fn(&str) -> ContainerError,
    ) -> Result<(), ContainerError> {
        if value.is_empty() || value.contains(|c: char| !c.is_ascii_graphic()) {
            return Err(invalid("use one value of ASCII characters without spaces"));
        }
        match key {
            "dns" => self.servers.push(value.parse().map_err(|_| invalid("use an IP address"))?),
            "dns-search" => self.search.push(value.to_owned()),
            "add-host" => {
                self.hosts.push(parse_host(value).ok_or_else(|| invalid("use NAME:IP_ADDRESS"))?);
            }
            _ => self.options.push(value.to_owned()),
        }
        Ok(())
    }
}

fn parse_host(text: &str) -> Option<(String, Option<IpAddr>)> {
    let (name, address) = text.split_once(['=', ':']).filter(|(name, _)| !name.is_empty())?;
    let address = match address {
        "host-gateway" => None,
        address => Some(address.trim_matches(['[', ']']).parse().ok()?),
    };
    Some((name.to_owned(), address))
}
