//! The network of a service, and the names under which other services reach it.

use std::collections::BTreeSet;

use mezzo_apps_model::Network;
use mezzo_types::CLUSTER_NETWORK;

use super::Service;
use crate::network::ProjectNetwork;
use crate::node::Node;
use crate::project::{Project, label};
use crate::report::EXTENSION;

const DEFAULT_NETWORK: &str = "default";
/// Docker's name of the network of `network_mode: bridge`, which all projects share.
const DOCKER_BRIDGE: &str = mezzo_types::BRIDGE_NETWORK;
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
    aliases(service);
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
pub(super) fn segment_of(project: &Project<'_>, key: &str) -> String {
    let network = project.networks.get(key);
    network.unwrap_or(&ProjectNetwork::default()).segment(key, project)
}

fn aliases(service: &mut Service<'_>) {
    let project = service.project;
    let mut aliases = BTreeSet::new();
    for (name, origin) in names(project, service.name, service.node) {
        let is_taken = |(key, node): (&String, &Node<'_>)| {
            key != service.name
                && (label(key) == name
                    || names(project, key, node).iter().any(|(other, _)| *other == name))
        };
        if name == label(service.name) {
            continue;
        }

        if !name.chars().all(is_name_character) {
            origin.warn(format!(
                "other services cannot resolve '{name}'; use '{}'",
                label(service.name)
            ));
        } else if !name.eq_ignore_ascii_case(service.name) && project.services.iter().any(is_taken)
        {
            origin.warn(format!(
                "'{name}' does not lead to this service, because another service has that name too"
            ));
        } else {
            aliases.insert(name);
        }
    }

    own_names(service, &aliases);
    service.definition.mezzo.aliases = Some(aliases);
}

/// Lets an instance reach itself by name. DNS answers with the stable address, on which a server
/// cannot listen, and which refuses the instance's health check until that check has passed.
fn own_names(service: &mut Service<'_>, aliases: &BTreeSet<String>) {
    let node = service.node;
    let own = label(service.name);
    let mut host_name = node.get("hostname").text();

    // Replicas keep their distinct host names.
    if host_name.is_none() && service.replicas() <= 1 && !service.is_global() {
        service.parameter("hostname", own.clone(), node);
        host_name = Some(own.clone());
    }

    let test = node.value["healthcheck"]["test"].to_string().to_ascii_lowercase();
    let words = Vec::from_iter(test.split(|c| !is_name_character(c)));
    for name in aliases.iter().chain([&own]) {
        if host_name.as_ref() != Some(name) && words.contains(&name.as_str()) {
            service.parameter("add-host", format!("{name}=127.0.0.1"), node);
        }
    }
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '-' || character == '_'
}

/// Returns the names that Docker would resolve to a service, in lowercase, with their origins.
fn names<'a>(project: &Project<'a>, key: &str, service: &Node<'a>) -> Vec<(String, Node<'a>)> {
    let mut origins = vec![service.get("container_name"), service.get("hostname")];
    for (_, entry) in service.get("networks").names() {
        origins.extend(entry.get("aliases").items());
    }

    let mut names = vec![(key.to_owned(), service.clone())];
    names.extend(origins.into_iter().filter_map(|origin| Some((origin.text()?, origin))));
    for (link, origin) in project.services.values().flat_map(|other| other.get("links").names()) {
        if let Some((target, alias)) = link.split_once(':')
            && target == key
        {
            names.push((alias.to_owned(), origin));
        }
    }

    names.retain(|(name, _)| !name.is_empty());
    names.into_iter().map(|(name, origin)| (name.to_ascii_lowercase(), origin)).collect()
}
