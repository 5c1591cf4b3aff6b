//! The validated settings of the cluster network.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use mezzo_master_state::{Records, at_most, keys, put};
use mezzo_proto::storage::v1::StateRecord;
use mezzo_proto::storage::v1::state_record::Value;
use mezzo_proto::v1::master::{NetworkSettings, UpdateNetworkRequest};
use mezzo_types::{
    ClusterRange, DEFAULT_TUNNEL_PORT, TUNNEL_PORTS, parse_address_range, ranges_overlap,
};

use crate::NetworkError;

/// The stable addresses of a local network. No packet carries a stable address, so reserved
/// addresses (RFC 1112) will do, and they hide no host of a VPN.
const LOCAL_STABLE_RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(240, 207, 0, 0), 16);
/// Maximum number of ranges for literal VIPs. Every agent gets the list.
const VIP_RANGES_MAX: usize = 32;

/// The settings of the cluster network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// `None` for a local network.
    tunnel: Option<Tunnel>,
    isolate_roles: bool,
    pub(crate) vip_ranges: Vec<Ipv4Net>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Tunnel {
    range: ClusterRange,
    port: u16,
}

impl Settings {
    /// Returns the settings of a network on one machine, whose agents choose their own subnets. As
    /// in each new network, a task admits only its own role by default.
    pub fn local() -> Self {
        Self { tunnel: None, isolate_roles: true, vip_ranges: Vec::new() }
    }

    /// Returns the settings of a network with a tunnel on the UDP port `port`.
    pub fn tunneled(range: ClusterRange, port: u16) -> Self {
        Self { tunnel: Some(Tunnel { range, port }), ..Self::local() }
    }

    pub(crate) fn stored(records: &Records) -> Option<Self> {
        let stored = records.network_settings()?;
        let tunnel = match stored.range.as_str() {
            "" => None,
            range => {
                Some(Tunnel { range: range.parse().ok()?, port: stored.port.try_into().ok()? })
            }
        };
        let vip_ranges = stored.vip_ranges.iter().filter_map(|range| range.parse().ok()).collect();
        Some(Self { tunnel, isolate_roles: stored.isolate_roles, vip_ranges })
    }

    /// Applies a request to the `old` settings, or to the defaults if it enables the network.
    pub(crate) fn updated(
        old: Option<&Self>,
        request: &UpdateNetworkRequest,
    ) -> Result<Self, NetworkError> {
        let mut new = match old {
            Some(old) => old.clone(),
            None if request.enable => Self::tunneled(ClusterRange::DEFAULT, DEFAULT_TUNNEL_PORT),
            None => return Err(NetworkError::Off),
        };

        if let Some(text) = &request.range {
            let range =
                text.parse().map_err(|rule| NetworkError::Range { range: text.clone(), rule })?;
            let port = new.tunnel.map_or(DEFAULT_TUNNEL_PORT, |tunnel| tunnel.port);
            new.tunnel = Some(Tunnel { range, port });
        }

        if let Some(number) = request.port {
            let port =
                u16::try_from(number).ok().filter(|port| TUNNEL_PORTS.contains(&i64::from(*port)));
            let port = port.ok_or(NetworkError::Port(number))?;
            new.tunnel.as_mut().ok_or(NetworkError::NoTunnel)?.port = port;
        }

        new.isolate_roles = request.isolate_roles.unwrap_or(new.isolate_roles);
        if let Some(vips) = &request.vip_ranges {
            new.vip_ranges = parse_vip_ranges(&vips.ranges)?;
        }

        let range = new.range().map_or(LOCAL_STABLE_RANGE, ClusterRange::addresses);
        match new.vip_ranges.iter().find(|vips| ranges_overlap(**vips, range)) {
            Some(&vips) => Err(NetworkError::VipOverlap { vips, range }),
            None => Ok(new),
        }
    }

    pub(crate) fn range(&self) -> Option<ClusterRange> {
        Some(self.tunnel?.range)
    }

    pub(crate) fn stable_range(&self) -> Ipv4Net {
        self.range().map_or(LOCAL_STABLE_RANGE, ClusterRange::stable_range)
    }

    /// Returns the ranges in which the network can hide ordinary hosts.
    pub(crate) fn occupied_ranges(&self) -> impl Iterator<Item = Ipv4Net> {
        self.vip_ranges.iter().copied().chain(self.range().map(ClusterRange::addresses))
    }

    pub(crate) fn to_proto(&self) -> NetworkSettings {
        NetworkSettings {
            range: self.range().map(|range| range.to_string()).unwrap_or_default(),
            stable_range: self.stable_range().to_string(),
            port: self.tunnel.map_or(0, |tunnel| tunnel.port.into()),
            isolate_roles: self.isolate_roles,
            vip_ranges: self.vip_ranges.iter().map(ToString::to_string).collect(),
        }
    }

    pub(crate) fn to_record(&self) -> StateRecord {
        put(keys::NETWORK.to_owned(), "", Value::Network(self.to_proto()))
    }
}

/// Parses and merges ranges.
fn parse_vip_ranges(texts: &[String]) -> Result<Vec<Ipv4Net>, NetworkError> {
    at_most(VIP_RANGES_MAX, "VIP ranges", texts.len())?;
    let mut ranges = Vec::new();
    for text in texts {
        let range = parse_address_range(text);
        ranges.push(range.map_err(|rule| NetworkError::Range { range: text.clone(), rule })?);
    }
    Ok(Ipv4Net::aggregate(&ranges))
}
