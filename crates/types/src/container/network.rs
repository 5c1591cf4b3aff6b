//! The networks that a container asks for.
//!
//! A container cannot ask for a particular address, nor join both the bridge and a CNI network. The
//! tasks of a custom executor share the executor's network.
//!
//! A host port that is open on one address is still one resource, so two tasks of an agent cannot
//! share that port. The address does not choose the machine: the task fails where the address is
//! missing. Port 53 always needs an address, because the agent's DNS server listens on 127.0.53.1.
//! Bandwidth limits include packet headers, and reserve nothing.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::v1;
use mezzo_proto::v1::container_info::DockerInfo;
use mezzo_proto::v1::container_info::docker_info::Network;

use super::{AllowFrom, ContainerError, PortMapping, Segments};
use crate::{LINKS_MAX, Ranges, cluster_name_zone, is_link};

/// Name of the built-in bridge. Its addresses are valid on one agent only.
pub const BRIDGE_NETWORK: &str = "bridge";
/// Name of the built-in network that connects the tasks of all machines.
pub const CLUSTER_NETWORK: &str = "cluster";
/// Name that selects the network of the agent's machine.
pub const HOST_NETWORK: &str = "host";
/// Name that selects a network with only a loopback interface.
pub const NO_NETWORK: &str = "none";
/// Marathon's name for the bridge.
const MARATHON_BRIDGE: &str = "mesos-bridge";
/// DC/OS' name for the cluster network.
const DCOS_NETWORK: &str = "dcos";

/// Maximum number of networks of a container. Each network costs an interface and a run of its
/// plugins.
const NETWORKS_MAX: usize = 8;
/// Maximum number of port mappings of a container. Every status update repeats them.
const MAPPINGS_MAX: usize = 256;
/// Maximum length of the name of a network, and of a search domain.
const NAME_BYTES_MAX: usize = 255;
/// Maximum size of the labels of one network, which the agent stores and passes to plugins.
const LABELS_BYTES_MAX: usize = 16 << 10;
/// Lowest bandwidth limit. At this rate a full Ethernet frame already takes more than a second.
const BITS_PER_SECOND_MIN: u64 = 8000;
/// Maximum number of search domains of one network. Each domain adds a query to most lookups.
const SEARCH_DOMAINS_MAX: usize = 3;

/// Returns whether `name` selects the cluster network. An agent prefers a CNI network that has this
/// name.
pub fn is_cluster_network(name: &str) -> bool {
    matches!(name, CLUSTER_NETWORK | DCOS_NETWORK)
}

/// The network namespace of a container.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum NetworkMode {
    /// The namespace of the agent.
    #[default]
    Host,
    /// A namespace with only a loopback interface.
    None,
    /// A namespace with one interface for each of these networks, of which there is at least one.
    Attached(Vec<NetworkRequest>),
}

/// A network to join.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NetworkRequest {
    /// [`BRIDGE_NETWORK`], a [name of the cluster network](is_cluster_network), or the name of a
    /// CNI network.
    pub name: String,
    pub port_mappings: Vec<PortMapping>,
    /// Labels for CNI plugins.
    pub labels: Vec<v1::Label>,
    pub allow_from: AllowFrom,
    pub segments: Segments,
    /// Domains to search before those of the host.
    pub search_domains: Vec<String>,
    /// The names that only this container resolves, with their targets.
    pub links: BTreeMap<String, String>,
    /// The cluster name of the tasks whose addresses the command waits for.
    pub peers_name: Option<String>,
}

impl NetworkMode {
    /// Returns the networks to join.
    pub fn networks(&self) -> &[NetworkRequest] {
        match self {
            NetworkMode::Attached(networks) => networks,
            NetworkMode::Host | NetworkMode::None => &[],
        }
    }

    /// Returns whether the container asks for the cluster network.
    pub fn joins_cluster(&self) -> bool {
        self.networks().iter().any(|network| is_cluster_network(&network.name))
    }

    /// Returns the cluster name of the tasks whose addresses the command waits for.
    pub fn peers_name(&self) -> Option<&str> {
        self.networks().iter().find_map(|network| network.peers_name.as_deref())
    }

    /// Checks the port mappings against the container's `ports` resource.
    ///
    /// # Errors
    /// Names the first mapped host port that is not `allocated`.
    pub fn check_host_ports(&self, allocated: &Ranges) -> Result<(), ContainerError> {
        let mut ports = self.port_mappings().map(|mapping| mapping.host_port);
        if let Some(port) = ports.find(|&port| !allocated.contains_value(port.into())) {
            let rule = "a mapped port must be allocated; add it to the resource 'ports'";
            return Err(ContainerError::new(format!("host port {port}"), rule));
        }
        Ok(())
    }

    pub(super) fn parse(info: &v1::ContainerInfo, is_docker: bool) -> Result<Self, ContainerError> {
        if info.network_infos.len() > NETWORKS_MAX {
            let rule = format!("a container can join at most {NETWORKS_MAX} networks");
            return Err(ContainerError::new("container.network_infos", rule));
        }

        let networks = if is_docker && let Some(docker) = &info.docker {
            vec![NetworkRequest::of_docker(docker, &info.network_infos)?]
        } else {
            // As in Mesos, an entry without a name asks for nothing.
            let infos = info.network_infos.iter();
            let infos = infos.filter(|it| !it.name().is_empty() || !it.port_mappings.is_empty());
            infos.map(NetworkRequest::parse).collect::<Result<_, _>>()?
        };
        let mode = NetworkMode::of_networks(networks)?;

        let has_policy = mode
            .networks()
            .iter()
            .any(|it| it.allow_from != AllowFrom::Default || it.segments != Segments::default());
        let asks_for_policy =
            |it: &v1::NetworkInfo| it.allow_from.is_some() || Segments::are_set_in(it);
        if !has_policy && info.network_infos.iter().any(asks_for_policy) {
            let rule = "the container does not use that entry of network_infos; name the network \
                        'cluster' there, and with the type DOCKER select the network USER";
            return Err(ContainerError::new("the allowed clients or the segments", rule));
        }
        mode.check_mappings()?;
        mode.check_bandwidth(info.bandwidth.unwrap_or_default())?;
        Ok(mode)
    }

    fn of_networks(networks: Vec<NetworkRequest>) -> Result<Self, ContainerError> {
        let mut names = BTreeSet::new();
        for NetworkRequest { name, port_mappings, .. } in &networks {
            let mut host_ips = port_mappings.iter().filter_map(|mapping| mapping.host_ip);
            let has_loopback_port = host_ips.any(|address| address.is_loopback());
            let rule = match name.as_str() {
                HOST_NETWORK | NO_NETWORK if networks.len() > 1 => {
                    "it cannot be combined with other networks"
                }
                HOST_NETWORK | NO_NETWORK if !port_mappings.is_empty() => {
                    "it has no port mappings; use the network 'bridge', or remove the mappings"
                }
                HOST_NETWORK => return Ok(NetworkMode::Host),
                NO_NETWORK => return Ok(NetworkMode::None),
                name if !names.insert(name) => "a container can join it only once",
                // The plugin `portmap` also translates the packets that another machine sends to
                // 127.0.0.1.
                name if name != BRIDGE_NETWORK
                    && !is_cluster_network(name)
                    && has_loopback_port =>
                {
                    "CNI plugins do not keep other machines away from a port on a loopback address; \
                     use the network 'bridge', or another address"
                }
                _ => continue,
            };
            return Err(ContainerError::with_value("the network", name, rule));
        }

        Ok(if networks.is_empty() { NetworkMode::Host } else { NetworkMode::Attached(networks) })
    }

    fn port_mappings(&self) -> impl Iterator<Item = &PortMapping> {
        self.networks().iter().flat_map(|network| &network.port_mappings)
    }

    fn check_mappings(&self) -> Result<(), ContainerError> {
        if self.port_mappings().count() > MAPPINGS_MAX {
            let rule = format!("a container can map at most {MAPPINGS_MAX} ports");
            return Err(ContainerError::new("port_mappings", rule));
        }

        let mut sorted = Vec::from_iter(self.port_mappings());
        sorted.sort_unstable_by_key(|it| (it.host_port, it.protocol, it.host_ip));
        for (mapping, next) in sorted.iter().zip(sorted.iter().skip(1)) {
            if mapping.overlaps(next) {
                let setting =
                    format!("host port {}/{}", mapping.host_port, mapping.protocol.as_str());
                return Err(ContainerError::new(
                    setting,
                    "it can be mapped only once on each address",
                ));
            }
        }
        Ok(())
    }

    fn check_bandwidth(&self, limits: v1::BandwidthLimits) -> Result<(), ContainerError> {
        let rates = [limits.ingress_bits_per_second, limits.egress_bits_per_second];
        let Some(lowest) = rates.into_iter().flatten().min() else { return Ok(()) };

        let rule = if self.networks().is_empty() {
            "on the networks 'host' and 'none' a container has no interface of its own to limit; \
             use the network 'bridge'"
                .to_owned()
        } else if lowest < BITS_PER_SECOND_MIN {
            format!("it must be at least {BITS_PER_SECOND_MIN} bit/s")
        } else {
            return Ok(());
        };
        Err(ContainerError::new(format!("the bandwidth limit of {lowest} bit/s"), rule))
    }
}

impl NetworkRequest {
    fn named(name: &str) -> Result<Self, ContainerError> {
        let name = match name {
            "" => HOST_NETWORK,
            MARATHON_BRIDGE => BRIDGE_NETWORK,
            name => name,
        };

        // The rule of the CNI specification.
        if !name.starts_with(|c: char| c.is_ascii_alphanumeric()) || !is_plain_name(name) {
            let rule = format!(
                "use at most {NAME_BYTES_MAX} letters, digits, '_', '.' and '-', and begin with a \
                 letter or a digit"
            );
            return Err(ContainerError::with_value("the network name", name, rule));
        }
        Ok(NetworkRequest { name: name.to_owned(), ..NetworkRequest::default() })
    }

    fn parse(info: &v1::NetworkInfo) -> Result<Self, ContainerError> {
        let mut addresses = info.ip_addresses.iter().map(|address| address.ip_address());
        if let Some(address) = addresses.find(|address| !address.is_empty()) {
            let rule = "the network chooses the address; remove ip_address";
            return Err(ContainerError::with_value("the requested address", address, rule));
        }

        let labels = info.labels.as_ref().map_or(&[][..], |labels| &labels.labels);
        let bytes = |label: &v1::Label| size_of_val(label) + label.key.len() + label.value().len();
        if labels.iter().map(bytes).sum::<usize>() > LABELS_BYTES_MAX {
            let rule = format!("they can have at most {LABELS_BYTES_MAX} bytes");
            return Err(ContainerError::new("the labels of a network", rule));
        }

        let mappings = info.port_mappings.iter().map(|mapping| {
            PortMapping::parse(mapping.host_port, mapping.container_port, mapping.protocol())
        });
        Ok(NetworkRequest {
            port_mappings: mappings.collect::<Result<_, _>>()?,
            labels: labels.to_vec(),
            allow_from: AllowFrom::parse(info)?,
            segments: Segments::parse(info)?,
            search_domains: parse_search_domains(&info.search_domains)?,
            links: parse_links(&info.links)?,
            peers_name: parse_peers_name(info)?,
            ..NetworkRequest::named(info.name())?
        })
    }

    /// Follows Mesos' Docker containerizer, which reads `infos` only for the network USER.
    fn of_docker(docker: &DockerInfo, infos: &[v1::NetworkInfo]) -> Result<Self, ContainerError> {
        let parameter = docker.parameters.iter().rfind(|it| matches!(&*it.key, "net" | "network"));
        let mut network = match (parameter.map(|it| &*it.value), docker.network(), infos) {
            (Some("default"), ..) | (None, Network::Bridge, _) => Self::named(BRIDGE_NETWORK)?,
            (Some(name), ..) => Self::named(name)?,
            (None, Network::Host, _) => Self::named(HOST_NETWORK)?,
            (None, Network::None, _) => Self::named(NO_NETWORK)?,
            (None, Network::User, [info]) if !info.name().is_empty() => Self::parse(info)?,
            (None, Network::User, _) => {
                let rule = "container.network_infos must have exactly one entry, with a name";
                return Err(ContainerError::new("container.docker.network USER", rule));
            }
        };

        if !docker.port_mappings.is_empty() {
            let mappings = docker.port_mappings.iter().map(|mapping| {
                PortMapping::parse(mapping.host_port, mapping.container_port, mapping.protocol())
            });
            network.port_mappings = mappings.collect::<Result<_, _>>()?;
        }
        Ok(network)
    }
}

fn parse_search_domains(domains: &[String]) -> Result<Vec<String>, ContainerError> {
    if domains.len() > SEARCH_DOMAINS_MAX {
        let rule = format!("a network can have at most {SEARCH_DOMAINS_MAX} search domains");
        return Err(ContainerError::new("search_domains", rule));
    }
    if let Some(domain) = domains.iter().find(|domain| !is_plain_name(domain)) {
        let rule = format!("use 1 to {NAME_BYTES_MAX} letters, digits, '_', '.' and '-'");
        return Err(ContainerError::with_value("the search domain", domain, rule));
    }
    Ok(domains.to_vec())
}

fn parse_links(entries: &[String]) -> Result<BTreeMap<String, String>, ContainerError> {
    if entries.len() > LINKS_MAX {
        let rule = format!("a network can have at most {LINKS_MAX} links");
        return Err(ContainerError::new("links", rule));
    }

    let parse = |entry: &String| match entry.split_once('=') {
        Some((alias, target)) if is_link(alias, target) => {
            Ok((alias.to_owned(), target.to_owned()))
        }
        _ => {
            let rule = "use ALIAS=NAME, with DNS names in lower case";
            Err(ContainerError::with_value("the link", entry, rule))
        }
    };
    entries.iter().map(parse).collect()
}

fn parse_peers_name(info: &v1::NetworkInfo) -> Result<Option<String>, ContainerError> {
    let Some(name) = &info.peers_name else { return Ok(None) };
    if !is_cluster_network(info.name()) || cluster_name_zone(name).is_none() {
        let rule = "it needs the network 'cluster', and must be a name on that network";
        return Err(ContainerError::with_value("peers_name", name, rule));
    }
    Ok(Some(name.clone()))
}

fn is_plain_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
}
