//! The networks of a service.
//!
//! A service with `network_mode: host` or `none` has no segment, and reaches other services only
//! through their published ports. Jobs and `mezzo app run` have the segments of their service.
//!
//! A service whose networks are all internal resolves no outside names. Its connections to the
//! internet, to the cluster's machines, to published ports and to tasks on the host's network are
//! refused at once.

use std::collections::BTreeSet;

use mezzo_apps_model::Network;
use mezzo_types::CLUSTER_NETWORK;

use super::{Service, names};
use crate::network::ProjectNetwork;
use crate::project::ComposeProject;
use crate::report::EXTENSION;

const DEFAULT_NETWORK: &str = "default";
/// Docker's name of the network of `network_mode: bridge`, which all projects share.
pub(super) const DOCKER_BRIDGE: &str = mezzo_types::BRIDGE_NETWORK;
/// Settings of a service's entry in `networks` that tune its interface.
const INTERFACE_SETTINGS: [&str; 4] =
    ["driver_opts", "interface_name", "link_local_ips", "mac_address"];

pub(super) fn write(service: &mut Service<'_>) {
    let node = service.node;
    let deploy = node.get("deploy");
    if deploy.get("endpoint_mode").choice(&["vip", "dnsrr"]) == Some("dnsrr") {
        deploy.ignore(
            &["endpoint_mode"],
            "instances.SERVICE.GROUP.mezzo.internal always lists the instances",
        );
    }

    let mode = node.get("network_mode");
    let name = mode.text().filter(|name| !name.is_empty());
    if name.is_some() && node.get("networks").is_set() {
        mode.error("cannot be combined with `networks`; remove one of these keys");
    }

    match name.as_deref() {
        None => join_networks(service),
        Some(DEFAULT_NETWORK | DOCKER_BRIDGE) => {
            service.definition.mezzo.segments = BTreeSet::from([DOCKER_BRIDGE.to_owned()]);
        }
        Some(name @ ("host" | "none")) => {
            if name == "none" {
                service.parameter("network", name.to_owned(), &mode);
            } else {
                mode.warn(
                    "the service cannot listen on ports below 1024; use higher ports, or remove \
                     this key and pass --route",
                );
                service.is_exclusive = true;
                warn_of_isolated_dependencies(service);
            }

            // As in Docker, no name leads to such a service.
            node.accept(&["container_name"]);
            service.definition.networks = vec![Network::host()];
            return;
        }
        Some(other) => mode.error(format!(
            "'{other}' is not supported; connect by name, or run both containers as a pod"
        )),
    }

    service.definition.networks = vec![Network::named(CLUSTER_NETWORK)];
    names::write(service);
}

/// With Docker, a service on the host's network reaches such a dependency at a port of 127.0.0.1.
fn warn_of_isolated_dependencies(service: &Service<'_>) {
    let dependencies = service.node.peek("depends_on");
    let is_isolated = |name: &String| {
        service.project.services.get(name).is_some_and(|other| {
            !matches!(other.value["network_mode"].as_str(), Some("host" | "none"))
                && other.value[EXTENSION]["allowFrom"] != "all"
        })
    };

    let has_local_ports = service.project.options.is_dev;
    if !has_local_ports && dependencies.names().iter().any(|(name, _)| is_isolated(name)) {
        dependencies.warn(
            "a service on the host's network cannot connect to the other services; remove \
             `network_mode`, or give them `x-mezzo: {allowFrom: all}` and connect to \
             SERVICE.GROUP.mezzo.internal",
        );
    }
}

/// Puts the service into a segment for each of its networks.
fn join_networks(service: &mut Service<'_>) {
    let project = service.project;
    let mut keys = Vec::new();
    for (key, entry) in service.node.get("networks").names() {
        if key != DEFAULT_NETWORK && !project.networks.contains_key(&key) {
            entry.error(format!("the top-level key `networks` has no entry '{key}'"));
        }
        entry.refuse(
            &["ipv4_address", "ipv6_address"],
            "connect to the service's name, whose address is stable",
        );
        entry.ignore(&INTERFACE_SETTINGS, "a service has one interface, on the cluster network");
        // These keys only choose among interfaces.
        entry.get("priority");
        entry.get("gw_priority");
        keys.push(key);
    }
    if keys.is_empty() {
        keys.push(DEFAULT_NETWORK.to_owned());
    }

    let is_internal =
        |key: &String| project.networks.get(key).is_some_and(|network| network.is_internal);
    service.definition.mezzo.internal = keys.iter().all(is_internal);
    service.definition.mezzo.segments = keys.iter().map(|key| segment_of(project, key)).collect();
}

/// Returns the segment of the network that the file calls `key`.
pub(super) fn segment_of(project: &ComposeProject<'_>, key: &str) -> String {
    let network = project.networks.get(key);
    network.unwrap_or(&ProjectNetwork::default()).segment(key, project)
}
