//! Networks and ports.

use std::collections::BTreeSet;
use std::net::IpAddr;

use mezzo_types::is_cluster_network;
use serde::{Deserialize, Serialize};

use crate::{App, Endpoint, Labels};

/// A network that the app's containers join.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default)]
pub struct Network {
    /// Set exactly for [`NetworkMode::Container`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub mode: NetworkMode,
    #[serde(skip_serializing_if = "Labels::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub labels: Labels,
}

impl Network {
    /// Returns the network of the agent's host.
    pub fn host() -> Network {
        Network { mode: NetworkMode::Host, ..Network::default() }
    }

    /// Returns the agent's bridge.
    pub fn bridge() -> Network {
        Network { mode: NetworkMode::Bridge, ..Network::default() }
    }

    /// Returns the cluster network or the CNI network with this name.
    pub fn named(name: &str) -> Network {
        Network { name: Some(name.to_owned()), mode: NetworkMode::Container, labels: Labels::new() }
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.name.as_deref().is_some_and(is_cluster_network)
    }
}

/// The clients that may connect to an app on the cluster network: `"all"`, or a list of roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", expecting = "must be a list of roles, or \"all\"")]
pub enum AllowFrom {
    /// All clients, whatever the cluster's default is.
    All,
    /// The tasks of exactly these roles.
    #[serde(untagged)]
    Roles(BTreeSet<String>),
}

/// The kind of a network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum NetworkMode {
    /// The cluster network, or a named CNI network.
    #[default]
    Container,
    /// The agent's bridge.
    #[serde(rename = "container/bridge")]
    Bridge,
    Host,
}

/// The transport protocols of a port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum Protocol {
    #[default]
    Tcp,
    Udp,
    #[serde(rename = "udp,tcp", alias = "tcp,udp")]
    Both,
}

impl Protocol {
    /// Returns `tcp`, `udp` or both names.
    pub fn names(self) -> &'static [&'static str] {
        match self {
            Protocol::Tcp => &["tcp"],
            Protocol::Udp => &["udp"],
            Protocol::Both => &["udp", "tcp"],
        }
    }
}

/// A port of an app on the host's network.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default)]
pub struct PortDefinition {
    /// The service port. With `requirePorts` it is also the host port.
    pub port: u16,
    #[serde(skip_serializing_if = "Labels::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub labels: Labels,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub protocol: Protocol,
}

/// A port of an app that has its own network namespace. [`Port`] explains the numbers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, rename_all = "camelCase")]
pub struct PortMapping {
    pub container_port: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_port: Option<u16>,
    #[serde(alias = "hostIP", skip_serializing_if = "Option::is_none")]
    pub host_ip: Option<IpAddr>,
    pub labels: Labels,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub protocol: Protocol,
    pub service_port: u16,
    /// Networks on which the port is mapped; empty for all networks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub network_names: Vec<String>,
}

/// The common view of a [`PortDefinition`], [`PortMapping`] or [`Endpoint`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Port<'a> {
    pub name: Option<&'a str>,
    pub protocol: Protocol,
    pub labels: &'a Labels,
    /// Port to take from the offer; 0 for any port. `None` if the port is open only on the
    /// container's address.
    pub host_port: Option<u16>,
    /// The only address on which the host port is open; `None` for all addresses. Marathon lacks
    /// this setting.
    pub host_ip: Option<IpAddr>,
    /// Port on which the process listens; 0 for the number of the host port.
    pub container_port: u16,
    /// Port for load balancers, unique in the cluster; 0 until the scheduler assigns it, and in
    /// pods.
    pub service_port: u16,
    /// Networks on which the port is mapped; empty for all networks.
    pub network_names: &'a [String],
}

impl App {
    /// Returns whether the tasks share the network namespace of their agent.
    pub fn uses_host_network(&self) -> bool {
        self.networks.iter().all(|network| network.mode == NetworkMode::Host)
    }

    /// Returns whether the tasks are on the cluster network.
    pub fn joins_cluster(&self) -> bool {
        self.networks.iter().any(Network::is_cluster)
    }

    /// Returns whether the app's name resolves to a stable address. A job needs that address only
    /// for its names within segments.
    pub fn has_stable_address(&self) -> bool {
        self.joins_cluster() && (self.mezzo.job.is_none() || !self.mezzo.segment_names.is_empty())
    }

    /// Returns the field of the definition that has the port at `index` of [`ports`](Self::ports).
    pub fn port_path(&self, mut index: usize) -> String {
        for (position, container) in self.containers.iter().enumerate() {
            match index.checked_sub(container.endpoints.len()) {
                Some(rest) => index = rest,
                None => return format!("/containers({position})/endpoints({index})"),
            }
        }
        if self.uses_host_network() {
            format!("/portDefinitions({index})")
        } else {
            format!("/container/portMappings({index})")
        }
    }

    /// Returns `container.portMappings`.
    pub fn port_mappings(&self) -> &[PortMapping] {
        self.container
            .as_ref()
            .and_then(|container| container.port_mappings.as_deref())
            .unwrap_or(&[])
    }

    /// Returns the app's ports in the order of the definition.
    pub fn ports(&self) -> impl Iterator<Item = Port<'_>> {
        let defined = self.port_definitions.iter().flatten().map(|definition| Port {
            name: definition.name.as_deref(),
            protocol: definition.protocol,
            labels: &definition.labels,
            host_port: Some(if self.require_ports { definition.port } else { 0 }),
            host_ip: None,
            container_port: 0,
            service_port: definition.port,
            network_names: &[],
        });

        let mapped = self.port_mappings().iter().map(|mapping| Port {
            name: mapping.name.as_deref(),
            protocol: mapping.protocol,
            labels: &mapping.labels,
            host_port: mapping.host_port,
            host_ip: mapping.host_ip.filter(|address| !address.is_unspecified()),
            container_port: mapping.container_port,
            service_port: mapping.service_port,
            network_names: &mapping.network_names,
        });

        let endpoints = self.containers.iter().flat_map(|container| &container.endpoints);
        defined.chain(mapped).chain(endpoints.map(Endpoint::port))
    }

    /// Returns the ports of an instance, with the numbers that it got. `host_ports` has an entry
    /// for each port that needs a host port.
    pub fn assigned_ports(&self, host_ports: &[u16]) -> Vec<Port<'_>> {
        let mut host_ports = host_ports.iter().copied();
        let mut ports: Vec<Port<'_>> = self.ports().collect();
        for port in &mut ports {
            if port.host_port.is_some() {
                port.host_port = host_ports.next();
            }
            if port.container_port == 0 {
                port.container_port = port.host_port.unwrap_or(port.service_port);
            }
        }
        ports
    }

    /// Like [`assigned_ports`](Self::assigned_ports), with arbitrary distinct host ports.
    pub(crate) fn placeholder_ports(&self) -> Vec<Port<'_>> {
        self.assigned_ports(&Vec::from_iter((1..=u16::MAX).take(self.ports().count())))
    }

    /// Returns the service ports, so that the scheduler can replace those that are 0.
    pub fn service_ports_mut(&mut self) -> impl Iterator<Item = &mut u16> {
        let mappings = self
            .container
            .iter_mut()
            .flat_map(|container| container.port_mappings.iter_mut().flatten());
        let defined =
            self.port_definitions.iter_mut().flatten().map(|definition| &mut definition.port);
        defined.chain(mappings.map(|mapping| &mut mapping.service_port))
    }
}
