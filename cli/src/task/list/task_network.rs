//! The addresses and port mappings in a line of `mezzo ps`.

use std::net::{IpAddr, SocketAddr};

use mezzo_sdk::v1::{Task, network_info};
use mezzo_types::PortMapping;
use serde::Serialize;

/// A task's own networks. Both lists are empty for a task on the host's network.
#[derive(Debug, Default, Serialize)]
pub(super) struct TaskNetwork {
    addresses: Vec<Address>,
    port_mappings: Vec<Mapping>,
}

#[derive(Debug, Serialize)]
struct Address {
    network: String,
    ip_address: String,
}

#[derive(Debug, Serialize)]
struct Mapping {
    #[serde(skip_serializing_if = "Option::is_none")]
    host_ip: Option<IpAddr>,
    host_port: u16,
    container_port: u16,
    protocol: &'static str,
}

impl Mapping {
    fn of(message: &network_info::PortMapping) -> Option<Self> {
        let PortMapping { host_ip, host_port, container_port, protocol } =
            PortMapping::parse(message.host_port, message.container_port, message.protocol())
                .ok()?;
        Some(Mapping { host_ip, host_port, container_port, protocol: protocol.as_str() })
    }
}

impl TaskNetwork {
    pub(super) fn of(task: &Task) -> Self {
        let container =
            task.statuses.iter().rev().find_map(|status| status.container_status.as_ref());
        let infos = container.into_iter().flat_map(|container| &container.network_infos);

        let mut network = TaskNetwork::default();
        for info in infos.filter(|info| info.name.is_some()) {
            network.addresses.extend(info.ip_addresses.iter().map(|address| Address {
                network: info.name().to_owned(),
                ip_address: address.ip_address().to_owned(),
            }));
            network.port_mappings.extend(info.port_mappings.iter().filter_map(Mapping::of));
        }
        network
    }

    pub(super) fn addresses(&self) -> String {
        Vec::from_iter(self.addresses.iter().map(|address| address.ip_address.as_str())).join(",")
    }

    /// Formats the mappings as in `8000->80/tcp` or `127.0.0.1:8000->80/tcp`, if there are any.
    pub(super) fn port_mappings(&self) -> Option<String> {
        let format = |&Mapping { host_ip, host_port, container_port, protocol }| match host_ip {
            Some(ip) => format!("{}->{container_port}/{protocol}", SocketAddr::new(ip, host_port)),
            None => format!("{host_port}->{container_port}/{protocol}"),
        };
        let mappings = Vec::from_iter(self.port_mappings.iter().map(format));
        (!mappings.is_empty()).then(|| mappings.join(","))
    }
}
