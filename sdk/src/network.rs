//! The network, the published ports and the bandwidth limits of a [`Task`](crate::Task).

use std::collections::BTreeSet;
use std::net::IpAddr;

use mezzo_types::{BRIDGE_NETWORK, CLUSTER_NETWORK, HOST_NETWORK, NO_NETWORK, PortProtocol};

use crate::v1;
use crate::v1::container_info::docker_info::{self, Network};
use crate::v1::network_info::PortMapping;

/// A port of a task that clients reach through a port of the agent's machine.
///
/// ```
/// use mezzo_sdk::{Image, Port, Task};
///
/// let task = Task::command("web.0", "web")
///     .image(Image::named("nginx"))
///     .publish(Port::tcp(80).on_host(8000));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Port {
    container: u16,
    host: Option<u16>,
    host_ip: Option<IpAddr>,
    protocol: PortProtocol,
}

impl Port {
    /// Publishes the task's TCP port `number` on any offered port.
    pub fn tcp(number: u16) -> Self {
        Port { container: number, host: None, host_ip: None, protocol: PortProtocol::Tcp }
    }

    /// Publishes the task's UDP port `number` on any offered port.
    pub fn udp(number: u16) -> Self {
        Port { protocol: PortProtocol::Udp, ..Port::tcp(number) }
    }

    /// Sets the port of the agent's machine. The task then fits only offers that contain this port.
    pub fn on_host(self, number: u16) -> Self {
        Port { host: Some(number), ..self }
    }

    /// Opens the port on only this address. The task fails on a machine that lacks the address.
    pub fn on_address(self, address: IpAddr) -> Self {
        Port { host_ip: (!address.is_unspecified()).then_some(address), ..self }
    }

    /// Returns the address that was set with [`on_address`](Self::on_address).
    pub fn host_ip(&self) -> Option<IpAddr> {
        self.host_ip
    }

    /// Returns the port that was set with [`on_host`](Self::on_host).
    pub fn host_port(&self) -> Option<u16> {
        self.host
    }

    /// Returns the port on which the task listens.
    pub fn container_port(&self) -> u16 {
        self.container
    }

    /// Returns `tcp` or `udp`.
    pub fn protocol(&self) -> &'static str {
        self.protocol.as_str()
    }
}

/// The network settings of a task. The default is the host's network.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct NetworkSettings {
    pub(crate) name: Option<String>,
    pub(crate) ports: Vec<Port>,
    pub(crate) bandwidth: Option<v1::BandwidthLimits>,
    pub(crate) allow_from: Option<v1::network_info::AllowFrom>,
    pub(crate) search_domains: Vec<String>,
}

impl NetworkSettings {
    /// Returns the chosen network, or else the network that the other settings need.
    fn selected(&self) -> Option<&str> {
        match &self.name {
            Some(name) => Some(name),
            None if self.has_cluster_settings() => Some(CLUSTER_NETWORK),
            None => (!self.ports.is_empty()).then_some(BRIDGE_NETWORK),
        }
    }

    fn has_cluster_settings(&self) -> bool {
        self.allow_from.is_some() || !self.search_domains.is_empty()
    }

    pub(crate) fn fixed_ports(&self) -> BTreeSet<u16> {
        self.ports.iter().filter_map(|port| port.host).collect()
    }

    /// Returns the number of published ports for which any host port will do.
    pub(crate) fn unnamed_ports(&self) -> usize {
        self.ports.iter().filter(|port| port.host.is_none()).count()
    }

    /// Assigns host ports from the `allocated` ports. If there are too few, a mapping gets port 0,
    /// which the master refuses.
    pub(crate) fn mappings(&self, allocated: &[u64]) -> Vec<PortMapping> {
        let fixed = self.fixed_ports();
        let allocated = allocated.iter().filter_map(|&port| u16::try_from(port).ok());
        let mut free = allocated.filter(|port| !fixed.contains(port));
        let mapping = |port: &Port| PortMapping {
            host_port: port.host.or_else(|| free.next()).unwrap_or(0).into(),
            container_port: port.container.into(),
            protocol: Some(mezzo_types::PortMapping::protocol_field(port.protocol(), port.host_ip)),
        };
        self.ports.iter().map(mapping).collect()
    }

    /// Writes the settings in the notation of the container's type.
    pub(crate) fn apply(
        &self,
        mut port_mappings: Vec<PortMapping>,
        container: &mut v1::ContainerInfo,
    ) {
        container.bandwidth = self.bandwidth;
        let Some(name) = self.selected() else { return };

        if let Some(docker) = &mut container.docker {
            let convert = |PortMapping { host_port, container_port, protocol }| {
                docker_info::PortMapping { host_port, container_port, protocol }
            };
            docker.port_mappings.extend(port_mappings.drain(..).map(convert));

            match name {
                // Only a `NetworkInfo` carries these settings to the master, which checks that the
                // network has them.
                _ if self.has_cluster_settings() => docker.set_network(Network::User),
                HOST_NETWORK => return docker.set_network(Network::Host),
                NO_NETWORK => return docker.set_network(Network::None),
                BRIDGE_NETWORK => return docker.set_network(Network::Bridge),
                _ => docker.set_network(Network::User),
            }
        }

        let name = Some(name.to_owned());
        container.network_infos = vec![v1::NetworkInfo {
            name,
            port_mappings,
            allow_from: self.allow_from.clone(),
            search_domains: self.search_domains.clone(),
            ..Default::default()
        }];
    }
}

/// Returns the port on which a task receives the traffic of its allocated port `host_port`.
pub(crate) fn container_port(mappings: &[PortMapping], host_port: u64) -> u64 {
    let mapping = mappings.iter().find(|mapping| u64::from(mapping.host_port) == host_port);
    mapping.map_or(host_port, |mapping| mapping.container_port.into())
}

#[cfg(test)]
mod tests {
    use mezzo_types::Resources;

    use super::*;
    use crate::{OfferCapacity, Task};

    #[test]
    fn allowed_roles_select_the_cluster_network() {
        let task = Task::command("a", "a").allow_from("shop").search_domain("shop.mezzo.internal");
        let container = task.on(v1::AgentId::default(), Vec::new()).container.unwrap();
        let network = &container.network_infos[0];
        assert_eq!(network.name(), CLUSTER_NETWORK);
        assert_eq!(network.allow_from.as_ref().unwrap().roles, ["shop"]);
        assert_eq!(network.search_domains, ["shop.mezzo.internal"]);
    }

    #[test]
    fn takes_a_fixed_port_once_and_prefers_high_ports_otherwise() {
        let resources = Resources::parse("ports:[1024-31001]", "*").unwrap().to_proto();
        let mut capacity = OfferCapacity::of(&v1::Offer { resources, ..Default::default() });
        let ports = [Port::tcp(80), Port::tcp(53).on_host(31000), Port::udp(53).on_host(31000)];
        let task = ports.into_iter().fold(Task::command("a", "a"), Task::publish);
        let mut host_ports = |task: &Task| {
            let network = capacity.fit(task)?.container?.network_infos.pop()?;
            Some(Vec::from_iter(network.port_mappings.iter().map(|mapping| mapping.host_port)))
        };

        assert_eq!(host_ports(&task), Some(vec![31001, 31000, 31000]));
        assert_eq!(host_ports(&task), None);
        assert_eq!(host_ports(&Task::command("b", "b").publish(Port::tcp(80))), Some(vec![1024]));
    }
}
