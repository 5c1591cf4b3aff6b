//! Gives containers their own network namespaces, with `mezzo-agent-network`.
//!
//! # Peers of a gang
//! The tasks of a gang look each other up as soon as their commands start, and many programs give
//! up after one failed lookup. So the agent delays the command until the list behind `peers_name`
//! has the task's own address, no listed task lacks an address, and the filters have all these
//! addresses. It then drops its cached answers for the names beside that list, which may lead to
//! the previous attempt.
//!
//! A task that has succeeded counts as present, so a fast peer blocks no slower peer. All listed
//! tasks must have the same role. Only the scheduler's launch timeout ends the wait.

use std::collections::HashSet;
use std::fs::File;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU64;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use mezzo_access::ExecutorTokens;
use mezzo_agent_accounting::Resolver;
use mezzo_agent_container::{ContainerSpec, LaunchStage};
use mezzo_agent_network::{
    Access, Attachment, BRIDGE, Bandwidth, CLUSTER, Clients, ClusterNetwork, Config, Interface,
    Membership, NetworkError, Networks, PortMapping, Protocol, Request, Services,
};
use mezzo_agent_sys::network_namespace_cookie;
use mezzo_proto::v1;
use mezzo_proto::v1::network_info::{self, IpAddress};
use mezzo_store::Store;
use mezzo_types::{
    AllowFrom, ContainerId, ContainerRequest, NO_NETWORK, NetworkMode, NetworkRequest,
    PortProtocol, ProblemKind, is_cluster_network,
};
use tokio::sync::watch;

use crate::launch::LaunchError;
use crate::problems::Problems;
use crate::{Container, ContainerizerConfig};

/// Subdirectory of the runtime directory for the network namespaces.
pub const NETWORK_NAMESPACES: &str = "netns";

/// Settings for containers that have their own network namespace.
#[derive(Clone)]
pub struct NetworkSettings {
    pub config: Config,
    /// The store that records addresses and port mappings.
    pub store: Store,
    /// The servers that such containers reach: DNS and the executor API.
    pub services: Arc<dyn Services>,
    /// Port of the executor API inside an executor's namespace.
    pub api_port: u16,
    pub executor_key: NamespaceKey,
}

impl fmt::Debug for NetworkSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NetworkSettings").field("config", &self.config).finish_non_exhaustive()
    }
}

/// The secret behind the tokens of executors that have their own network namespace.
#[derive(Clone)]
pub struct NamespaceKey(pub Arc<[u8]>);

impl NamespaceKey {
    /// Returns the issuer of the tokens that are valid in the namespace of `container`, and nowhere
    /// else.
    pub fn tokens(&self, container: &str) -> ExecutorTokens {
        ExecutorTokens::new(&[&self.0, container.as_bytes()].concat())
    }
}

impl fmt::Debug for NamespaceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NamespaceKey").finish_non_exhaustive()
    }
}

/// A network namespace that is ready for processes.
pub(crate) struct OwnNetwork {
    pub(crate) attachment: Attachment,
    pub(crate) namespace: Arc<OwnedFd>,
}

impl OwnNetwork {
    fn new(settings: &NetworkSettings, mut attachment: Attachment, namespace: OwnedFd) -> Self {
        if !settings.services.has_dns() {
            // Keep only the servers that a CNI plugin has named.
            let is_bridged = attachment.interfaces.iter().any(Interface::is_built_in);
            attachment.dns.nameservers.retain(|server| !is_bridged && !server.is_loopback());
        }
        OwnNetwork { attachment, namespace: Arc::new(namespace) }
    }

    /// Returns whether a CNI plugin has connected the namespace.
    pub(crate) fn uses_cni(&self) -> bool {
        !self.attachment.interfaces.iter().all(Interface::is_built_in)
    }

    /// Returns the server to which eBPF leads 127.0.0.11. On a CNI network, the agent listens at
    /// that address itself.
    pub(crate) fn resolver(&self) -> Option<Resolver> {
        let &IpAddr::V4(address) = self.attachment.dns.nameservers.first()? else { return None };
        if self.uses_cni() {
            return None;
        }

        match network_namespace_cookie(self.namespace.as_fd()) {
            Ok(namespace) => Some(Resolver { namespace, address }),
            Err(error) => {
                tracing::warn!(%error, "could not set up 127.0.0.11, which needs Linux 5.14");
                None
            }
        }
    }

    /// Returns the request that a container with the same networks would make, without port
    /// mappings.
    pub(crate) fn mode(&self) -> NetworkMode {
        let request = |interface: &Interface| NetworkRequest {
            name: interface.network.clone(),
            ..NetworkRequest::default()
        };
        match self.attachment.interfaces.as_slice() {
            [] => NetworkMode::None,
            interfaces => NetworkMode::Attached(interfaces.iter().map(request).collect()),
        }
    }
}

/// The network namespaces of all containers. Empty until [`recover`](Self::recover) has run.
#[derive(Debug, Default)]
pub(crate) struct ContainerNetworks(OnceLock<Networks>);

impl ContainerNetworks {
    /// Takes over the namespaces of the `live` containers, and removes all other namespaces.
    pub(crate) async fn recover(
        &self,
        config: &ContainerizerConfig,
        live: &HashSet<String>,
        problems: &Problems,
    ) -> Result<(), NetworkError> {
        let directory = config.runtime_dir.join(NETWORK_NAMESPACES);
        if let Some(NetworkSettings { config, store, services, .. }) = config.networks.clone() {
            let networks = Networks::recover(config, store, directory, services, live).await?;
            report_problem(BRIDGE, networks.bridge_problem(), problems.clone());
            report_problem(CLUSTER, networks.cluster_problem(), problems.clone());
            self.0.get_or_init(|| networks);
        }
        Ok(())
    }

    /// Creates the namespace that `request` asks for. Returns `None` for the host's network.
    /// Cancel-safe.
    pub(crate) async fn attach(
        &self,
        config: &ContainerizerConfig,
        spec: &ContainerSpec,
        request: &ContainerRequest,
    ) -> Result<Option<OwnNetwork>, LaunchError> {
        if request.network == NetworkMode::Host {
            return Ok(None);
        }

        let stage = LaunchStage::Network;
        // A pod may map the ports of its tasks, which only the master can verify.
        if !spec.is_pod() {
            request
                .network
                .check_host_ports(&spec.resources.ports())
                .map_err(LaunchError::at_stage(stage))?;
        }
        let Some((networks, settings)) = self.0.get().zip(config.networks.as_ref()) else {
            return Err(LaunchError {
                stage,
                message: "only the host's network is available".to_owned(),
            });
        };

        let bytes = |bits: Option<u64>| NonZeroU64::new(bits? / 8);
        let joined = request.network.networks();
        let request = Request {
            networks: joined.iter().map(|network| membership(network, spec)).collect(),
            search_domains: joined.iter().flat_map(|it| &it.search_domains).cloned().collect(),
            links: joined.iter().flat_map(|it| it.links.clone()).collect(),
            bandwidth: Bandwidth {
                inbound_bytes_per_second: bytes(request.bandwidth.ingress_bits_per_second),
                outbound_bytes_per_second: bytes(request.bandwidth.egress_bits_per_second),
            },
            api_port: (spec.executor().is_some() && !spec.is_pod()).then_some(settings.api_port),
            pin: spec.is_pod(),
        };

        let attached = networks.attach(spec.container_id.as_str(), request).await;
        let (attachment, namespace) = attached.map_err(LaunchError::at_stage(stage))?;
        Ok(Some(OwnNetwork::new(settings, attachment, namespace)))
    }

    /// Waits for the addresses of the tasks behind the cluster name `name`. Fails if that wait
    /// could never end. Cancel-safe.
    pub(crate) async fn wait_for_peers(
        &self,
        config: &ContainerizerConfig,
        spec: &ContainerSpec,
        network: &OwnNetwork,
        name: &str,
    ) -> Result<(), LaunchError> {
        let has_dns = config.networks.as_ref().is_some_and(|settings| settings.services.has_dns());
        let obstacle = if spec.task().is_none() {
            Some("only command tasks can wait; remove peers_name")
        } else if network.uses_cni() {
            Some("a CNI network hides the cluster network; rename that CNI network")
        } else if !has_dns {
            Some("the agent has no DNS server; restart the agent without --no-dns")
        } else {
            None
        };
        if let Some(obstacle) = obstacle {
            let message = format!("could not wait for the tasks of '{name}': {obstacle}");
            return Err(LaunchError { stage: LaunchStage::Network, message });
        }

        if let Some(networks) = self.0.get() {
            networks.wait_for_peers(&network.attachment, &spec.role(), name).await;
        }
        Ok(())
    }

    /// Opens the namespace of `parent` for a nested container. Returns `None` for the host's
    /// network.
    pub(crate) fn join(
        &self,
        config: &ContainerizerConfig,
        parent: &Container,
    ) -> io::Result<Option<OwnNetwork>> {
        let Some((attachment, settings)) =
            self.attachment(&parent.id).zip(config.networks.as_ref())
        else {
            return Ok(None);
        };
        let namespace = match parent.process {
            Some(process) => process.open_namespace("net")?,
            None => {
                File::open(config.runtime_dir.join(NETWORK_NAMESPACES).join(parent.id.as_str()))?
                    .into()
            }
        };
        Ok(Some(OwnNetwork::new(settings, Attachment { api: None, ..attachment }, namespace)))
    }

    /// Returns the addresses of a container, or `None` if it is on the host's network.
    pub(crate) fn attachment(&self, id: &ContainerId) -> Option<Attachment> {
        self.0.get()?.attachment(namespace_owner(id)?)
    }

    pub(crate) fn denied_connections(&self, id: &ContainerId) -> Option<u64> {
        self.0.get()?.denied_connections(namespace_owner(id)?)
    }

    /// Checks that the agent has all networks that `mode` joins.
    pub(crate) async fn check_names(&self, mode: &NetworkMode) -> Result<(), NetworkError> {
        let Some(networks) = self.0.get() else { return Ok(()) };
        for network in mode.networks().iter().filter(|network| !is_cluster_network(&network.name)) {
            networks.check_name(&network.name).await?;
        }
        Ok(())
    }

    pub(crate) fn cluster(&self) -> Option<ClusterNetwork> {
        self.0.get().map(Networks::cluster)
    }

    /// Releases the addresses and host ports of a container, if it has any.
    pub(crate) async fn detach(&self, id: &ContainerId) {
        if let Some(networks) = self.0.get() {
            // Box the large future, which would otherwise be part of every container's supervisor.
            Box::pin(networks.detach(id.as_str())).await;
        }
    }

    /// Removes the built-in networks unless a container uses them.
    pub(crate) async fn shut_down(&self, has_containers: bool) {
        if let Some(networks) = self.0.get() {
            networks.shut_down(has_containers).await;
        }
    }
}

/// A nested container uses the network of its outermost ancestor.
fn namespace_owner(id: &ContainerId) -> Option<&str> {
    id.as_str().split('.').next()
}

/// Reports the state of `network` now, before the agent registers, and then until the networks are
/// dropped.
fn report_problem(
    network: &'static str,
    mut problem: watch::Receiver<Option<String>>,
    problems: Problems,
) {
    let report = move |message| problems.set(ProblemKind::Network(network.to_owned()), message);
    report(problem.borrow().clone());
    tokio::spawn(async move {
        while problem.changed().await.is_ok() {
            report(problem.borrow().clone());
        }
    });
}

fn membership(network: &NetworkRequest, spec: &ContainerSpec) -> Membership {
    let ports = network.port_mappings.iter().map(|mapping| PortMapping {
        host_ip: mapping.host_ip,
        host_port: mapping.host_port,
        container_port: mapping.container_port,
        protocol: match mapping.protocol {
            PortProtocol::Tcp => Protocol::Tcp,
            PortProtocol::Udp => Protocol::Udp,
        },
    });
    let labels = network.labels.iter().map(|label| (label.key.clone(), label.value().to_owned()));

    Membership {
        name: network.name.clone(),
        ports: ports.collect(),
        labels: labels.collect(),
        cluster: is_cluster_network(&network.name).then(|| access(network, spec.role())),
        ..Membership::default()
    }
}

fn access(NetworkRequest { allow_from, segments, .. }: &NetworkRequest, role: String) -> Access {
    let clients = match allow_from {
        AllowFrom::Default => Clients::Default,
        AllowFrom::All => Clients::All,
        AllowFrom::Roles(roles) => {
            Clients::Roles(roles.iter().cloned().chain(segments.admitted_keys(&role)).collect())
        }
    };
    Access { role, clients, segments: segments.joined.clone(), is_internal: segments.is_internal }
}

/// Describes a namespace for status updates. The list is never empty, because an empty list means
/// the host's network.
pub(crate) fn network_infos(attachment: &Attachment) -> Vec<v1::NetworkInfo> {
    if attachment.interfaces.is_empty() {
        return vec![v1::NetworkInfo { name: Some(NO_NETWORK.to_owned()), ..Default::default() }];
    }
    attachment.interfaces.iter().map(network_info).collect()
}

/// Returns the addresses on a built-in network to which TCP port mappings lead.
pub(crate) fn published_addresses(attachment: Attachment) -> Vec<SocketAddr> {
    let mut published = Vec::new();
    for interface in attachment.interfaces.iter().filter(|it| it.is_built_in()) {
        for mapping in interface.ports.iter().filter(|it| it.protocol == Protocol::Tcp) {
            let with_port = |ip: &IpAddr| SocketAddr::new(*ip, mapping.container_port);
            published.extend(interface.addresses.iter().map(with_port));
        }
    }
    published
}

fn network_info(interface: &Interface) -> v1::NetworkInfo {
    let addresses = interface.addresses.iter().map(|address| {
        let protocol = match address {
            IpAddr::V4(_) => network_info::Protocol::IPv4,
            IpAddr::V6(_) => network_info::Protocol::IPv6,
        };
        IpAddress { protocol: Some(protocol as i32), ip_address: Some(address.to_string()) }
    });
    let mappings = interface.ports.iter().map(|mapping| network_info::PortMapping {
        host_port: mapping.host_port.into(),
        container_port: mapping.container_port.into(),
        protocol: Some(mezzo_types::PortMapping::protocol_field(mapping.protocol, mapping.host_ip)),
    });
    v1::NetworkInfo {
        name: Some(interface.network.clone()),
        ip_addresses: addresses.collect(),
        port_mappings: mappings.collect(),
        segments: interface.segments.clone(),
        ..Default::default()
    }
}
