//! The addresses and port mappings in a line of `mezzo ps`.

use mezzo_sdk::v1::Task;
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
    host_port: u32,
    container_port: u32,
    protocol: String,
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
            network.port_mappings.extend(info.port_mappings.iter().map(|mapping| Mapping {
                host_port: mapping.host_port,
                container_port: mapping.container_port,
                protocol: mapping.protocol().to_owned(),
            }));
        }
        network
    }

    pub(super) fn addresses(&self) -> String {
        Vec::from_iter(self.addresses.iter().map(|address| address.ip_address.as_str())).join(",")
    }

    /// Formats the mappings as in `8000->80/tcp`, if there are any.
    pub(super) fn port_mappings(&self) -> Option<String> {
        let format = |Mapping { host_port, container_port, protocol }: &Mapping| {
            format!("{host_port}->{container_port}/{protocol}")
        };
        let mappings = Vec::from_iter(self.port_mappings.iter().map(format));
        (!mappings.is_empty()).then(|| mappings.join(","))
    }
}
