//! The port mappings that `--publish` gives an app or a job.

use mezzo_apps_model::{Network, Patch, PortMapping, Protocol};
use mezzo_sdk::Port;

use super::Draft;
use crate::output::failure::warn;

/// Replaces the ports of the definition, and moves it from the host's network to the bridge.
pub(super) fn publish(ports: &[Port], draft: &mut Draft) {
    if draft.changes.networks == [Network::host()] {
        warn("--publish needs a network of its own; using the bridge");
    }
    if draft.uses_host_network() {
        draft.changes.networks = vec![Network::bridge()];
    }

    draft.changes.container.port_mappings = Some(mappings(ports));
    draft.changes.port_definitions = Patch::Remove;
}

/// Gives an app on the cluster network `count` ports whose numbers the scheduler chooses. They stay
/// private, except that routers need a host port for the ports at the positions `routed`.
pub(super) fn number_on_cluster(count: Option<usize>, routed: &[usize], draft: &mut Draft) {
    let mut mappings = match count {
        Some(count) => vec![PortMapping::default(); count],
        None => draft.port_mappings().unwrap_or_default().to_vec(),
    };

    let mut has_changed = count.is_some();
    for (index, mapping) in mappings.iter_mut().enumerate() {
        if routed.contains(&index) && mapping.host_port.is_none() {
            mapping.host_port = Some(0);
            has_changed = true;
        }
    }

    if has_changed {
        draft.changes.container.port_mappings = Some(mappings);
    }
}

/// Joins the TCP and the UDP mapping of a host port, because a definition may name each host port
/// only once.
fn mappings(ports: &[Port]) -> Vec<PortMapping> {
    let mut mappings: Vec<PortMapping> = Vec::new();
    for port in ports {
        let (protocol, other) = match port.protocol() {
            "tcp" => (Protocol::Tcp, Protocol::Udp),
            _ => (Protocol::Udp, Protocol::Tcp),
        };

        let counterpart = mapping(port, other);
        match mappings.iter_mut().find(|earlier| **earlier == counterpart) {
            Some(earlier) if port.host_port().is_some() => earlier.protocol = Protocol::Both,
            _ => mappings.push(mapping(port, protocol)),
        }
    }
    mappings
}

fn mapping(port: &Port, protocol: Protocol) -> PortMapping {
    PortMapping {
        container_port: port.container_port(),
        host_port: Some(port.host_port().unwrap_or(0)),
        host_ip: port.host_ip(),
        protocol,
        ..PortMapping::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_both_protocols_of_a_fixed_host_port() {
        let ports = [Port::udp(53), Port::tcp(53)];
        assert_eq!(mappings(&ports).len(), 2);
        let fixed = ports.map(|port| port.on_host(53).on_address([10, 0, 0, 5].into()));
        let joined = PortMapping {
            container_port: 53,
            host_port: Some(53),
            host_ip: Some([10, 0, 0, 5].into()),
            protocol: Protocol::Both,
            ..PortMapping::default()
        };
        assert_eq!(mappings(&fixed), [joined]);
    }
}
