//! The port mappings that `--publish` gives an app or a job.

use mezzo_sdk::Port;
use serde_json::{Value, json};

use super::Draft;
use crate::output::failure::warn;

/// Replaces the ports of the definition, and moves it from the host's network to the bridge.
pub(super) fn publish(ports: &[Port], draft: &mut Draft) {
    if draft.changes["networks"][0]["mode"] == "host" {
        warn("--publish needs a network of its own; using the bridge");
    }
    if draft.get("networks/0/mode").as_str().is_none_or(|mode| mode == "host") {
        draft.set("networks", json!([{ "mode": "container/bridge" }]));
    }
    draft.set("container/portMappings", mappings(ports));
    *draft.field("portDefinitions") = Value::Null;
}

/// Gives an app on the cluster network `count` ports whose numbers the scheduler chooses. They stay
/// private, except that routers need a host port for the ports at the positions `routed`.
pub(super) fn number_on_cluster(count: Option<usize>, routed: &[usize], draft: &mut Draft) {
    let mut mappings = match count {
        Some(count) => vec![json!({}); count],
        None => draft.get("container/portMappings").as_array().cloned().unwrap_or_default(),
    };
    let mut has_changed = count.is_some();
    for (index, mapping) in mappings.iter_mut().enumerate() {
        if routed.contains(&index) && mapping["hostPort"].is_null() {
            mapping["hostPort"] = json!(0);
            has_changed = true;
        }
    }
    if has_changed {
        *draft.field("container/portMappings") = mappings.into();
    }
}

/// Joins the TCP and the UDP mapping of a host port, because a definition may name each host port
/// only once.
fn mappings(ports: &[Port]) -> Vec<Value> {
    let mut mappings: Vec<Value> = Vec::new();
    for port in ports {
        let other = mapping(port, if port.protocol() == "tcp" { "udp" } else { "tcp" });
        match mappings.iter_mut().find(|earlier| **earlier == other) {
            Some(earlier) if port.host_port().is_some() => *earlier = mapping(port, "udp,tcp"),
            _ => mappings.push(mapping(port, port.protocol())),
        }
    }
    mappings
}

fn mapping(port: &Port, protocol: &str) -> Value {
    let number = port.container_port();
    let host_port = port.host_port().unwrap_or(0);
    let mut mapping =
        json!({ "containerPort": number, "hostPort": host_port, "protocol": protocol });
    if let Some(address) = port.host_ip() {
        mapping["hostIp"] = json!(address);
    }
    mapping
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_both_protocols_of_a_fixed_host_port() {
        let ports = [Port::udp(53), Port::tcp(53)];
        assert_eq!(mappings(&ports).len(), 2);
        let fixed = ports.map(|port| port.on_host(53).on_address([10, 0, 0, 5].into()));
        let joined = json!({ "containerPort": 53, "hostPort": 53, "hostIp": "10.0.0.5", "protocol": "udp,tcp" });
        assert_eq!(mappings(&fixed), [joined]);
    }
}
