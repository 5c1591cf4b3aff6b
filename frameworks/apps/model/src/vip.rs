//! The port labels `VIP_n` of DC/OS, which ask for a stable address.
//!
//! A name or an address belongs to the first group that uses it. Apps of that group can share a
//! VIP, and then share its connections. Clients on other networks reach an app on `cluster` only if
//! the app admits all clients.

use std::net::Ipv4Addr;
use std::num::NonZeroU16;
use std::str::FromStr;

use mezzo_types::{VIP_DOMAIN, dns_label};

use crate::{App, Port, Protocol};

/// Maximum length of a VIP's name. With the longest domain, it stays a valid DNS name.
const NAME_BYTES_MAX: usize = 160;

/// An address and a port at which clients reach one port of an app.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Vip {
    pub host: VipHost,
    pub port: u16,
}

/// The part of a [`Vip`] before the colon.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VipHost {
    /// The first labels of a DNS name. As in DC/OS, `/shop/db` becomes `shopdb`.
    Name(String),
    Address(Ipv4Addr),
}

/// The reason why a label gives no [`Vip`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VipError {
    #[error("must be /NAME:PORT or IPV4:PORT, such as /shop/db:5432")]
    Syntax,
    #[error("may have a name of at most {NAME_BYTES_MAX} characters")]
    TooLong,
    #[error("needs a TCP port, because stable addresses do not forward UDP")]
    Udp,
    #[error("needs the network 'cluster', or a hostPort without a hostIp")]
    Unreachable,
}

/// A label `VIP_n` of a port.
#[derive(Clone, Debug, PartialEq)]
pub struct VipLabel<'a> {
    /// Position of the port in [`App::ports`].
    pub port_index: usize,
    pub key: &'a str,
    pub value: &'a str,
    /// An error is possible in a stored app too, because loading an app does not check these
    /// labels.
    pub vip: Result<Vip, VipError>,
}

impl VipHost {
    /// Returns the DNS name or the address that clients use. `framework` is the name of the
    /// scheduler.
    pub fn qualified(&self, framework: &str) -> String {
        match self {
            VipHost::Name(name) => format!("{name}.{}.{VIP_DOMAIN}", dns_label(framework)),
            VipHost::Address(address) => address.to_string(),
        }
    }
}

impl FromStr for Vip {
    type Err = VipError;

    fn from_str(text: &str) -> Result<Vip, VipError> {
        let text = text.strip_prefix("tcp://").unwrap_or(text);
        let (host, port) = text.split_once(':').ok_or(VipError::Syntax)?;
        let port = port.parse().map(NonZeroU16::get).map_err(|_| VipError::Syntax)?;

        if host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
            let address = host.parse().map_err(|_| VipError::Syntax)?;
            return Ok(Vip { host: VipHost::Address(address), port });
        }

        if host.len() > NAME_BYTES_MAX {
            return Err(VipError::TooLong);
        }
        let labels = Vec::from_iter(host.split('.').map(dns_label));
        if labels.iter().any(String::is_empty) {
            return Err(VipError::Syntax);
        }
        Ok(Vip { host: VipHost::Name(labels.join(".")), port })
    }
}

impl App {
    /// Returns the labels `VIP_n` of all ports.
    pub fn vip_labels(&self) -> impl Iterator<Item = VipLabel<'_>> {
        self.ports().enumerate().flat_map(move |(port_index, port)| {
            let labels = port.labels.iter().filter(|(key, _)| is_vip_key(key));
            labels.map(move |(key, value)| {
                let vip = self.check_vip_port(&port).and_then(|()| value.parse());
                VipLabel { port_index, key, value, vip }
            })
        })
    }

    /// Returns the valid VIPs.
    pub fn vips(&self) -> impl Iterator<Item = Vip> {
        self.vip_labels().filter_map(|label| label.vip.ok())
    }

    /// Removes the labels `VIP_n` from all ports.
    pub fn remove_vips(&mut self) {
        let containers = self.container.iter_mut();
        let mappings =
            containers.flat_map(|container| container.port_mappings.iter_mut().flatten());
        let endpoints = self.containers.iter_mut().flat_map(|container| &mut container.endpoints);
        let defined = self.port_definitions.iter_mut().flatten().map(|port| &mut port.labels);

        let all = defined
            .chain(mappings.map(|port| &mut port.labels))
            .chain(endpoints.map(|port| &mut port.labels));
        for labels in all {
            labels.retain(|key, _| !is_vip_key(key));
        }
    }

    fn check_vip_port(&self, port: &Port<'_>) -> Result<(), VipError> {
        if port.protocol == Protocol::Udp {
            return Err(VipError::Udp);
        }
        let is_published = port.host_port.is_some() && port.host_ip.is_none();
        if is_published || self.joins_cluster() { Ok(()) } else { Err(VipError::Unreachable) }
    }
}

/// Accepts `VIP_0`, and the spellings `VIP0` and `vip` of older definitions.
fn is_vip_key(key: &str) -> bool {
    let stem = key.trim_end_matches(|character: char| character.is_ascii_digit());
    stem.strip_suffix('_').unwrap_or(stem).eq_ignore_ascii_case("vip")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_notations_of_dcos() {
        for (text, host) in [
            ("/shop/db:80", "shopdb.marathon.l4lb.thisdcos.directory"),
            ("My_Api.v2:80", "my-api.v2.marathon.l4lb.thisdcos.directory"),
            ("tcp://1.2.3.4:80", "1.2.3.4"),
        ] {
            let vip: Vip = text.parse().unwrap();
            assert_eq!((vip.host.qualified("marathon").as_str(), vip.port), (host, 80));
        }

        for text in ["/db", "/db:0", ":80", "/:80", "a..b:80", "1.2.3.400:80", "[fd00::1]:80"] {
            assert_eq!(text.parse::<Vip>(), Err(VipError::Syntax), "{text}");
        }

        assert_eq!(["VIP_12", "vip", "VIP_USER"].map(is_vip_key), [true, true, false]);
    }
}
