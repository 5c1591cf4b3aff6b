//! `ports` and `expose`. As in Swarm, a published TCP port is open on the routers, wherever the
//! instances run. A port that the cluster cannot open stays private.
//!
//! The routers never open 80, 443 or Mezzo's own ports for an entry. UDP, `mode: host`, an entry
//! with an address, and the ports of a job use the agent's port, about which each `apply` decides
//! again. A private port has no host port.
//!
//! A range is opened as a whole or not at all. `8000-8010:80` takes the first port of the range. On
//! `mezzo dev`, an entry without a published port gets any free port, and an entry for loopback
//! works from 1024 to 32000.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use mezzo_apps_model::routing::RESERVED_PORTS;
use mezzo_apps_model::{App, PortMapping, Protocol, ROUTES_MAX, Route};

use super::{Service, push_unique, routes};
use crate::node::YamlNode;
use crate::routing::PrivatePort;

/// Maximum size of a range whose ports are listed, which is the number of ports that an app can
/// have.
const RANGE_MAX: usize = 256;
/// Maximum size of a private range whose ports are listed. Other services reach all ports anyway,
/// so a long range need not use up the app's ports.
const PRIVATE_RANGE_MAX: usize = 16;
const SYNTAX: &str = "[[IP:]PUBLISHED:]TARGET[/udp], with ports from 1 to 65535, or ranges";

/// An item of `ports` or `expose`.
struct PortEntry {
    targets: RangeInclusive<u16>,
    /// `None` for any port.
    published: Option<RangeInclusive<u16>>,
    address: Option<IpAddr>,
    protocol: Protocol,
    is_host_mode: bool,
}

pub(super) fn write(service: &mut Service<'_>) {
    let node = service.node;
    if service.uses_host_network() {
        // As in Docker, the service already listens on the machine.
        node.accept(&["ports", "expose"]);
        routes::write(service, &BTreeMap::new());
        return;
    }

    let entries = read_ports(node);
    let mut mappings = Vec::new();
    let mut private = Vec::new();
    for entry in &entries {
        if !publish(service, entry, &mut mappings) {
            expose(entry, PRIVATE_RANGE_MAX, &mut mappings);
            private.push(entry);
        }
    }

    for item in node.get("expose").items() {
        let parse = |text: &str| if text.contains(':') { None } else { PortEntry::short(text) };
        if let Some(entry) = item.parse("a port or a range, such as 80 or 7000-7010/udp", parse) {
            expose(&entry, RANGE_MAX, &mut mappings);
        }
    }

    service.definition.container.port_mappings = Some(mappings);
    routes::write(service, &tcp_targets(&entries));
    list_private(service, &private);
}

/// Returns whether a service asks to publish a TCP port, even if that port stays private.
pub(super) fn publishes(service: &YamlNode<'_>, port: u16) -> bool {
    tcp_targets(&read_ports(service)).contains_key(&port)
}

fn read_ports(service: &YamlNode<'_>) -> Vec<PortEntry> {
    let mut entries = Vec::new();
    for item in service.get("ports").items() {
        let entry = if item.value.is_object() {
            PortEntry::long(&item)
        } else {
            item.parse(SYNTAX, PortEntry::short)
        };
        let Some(entry) = entry else { continue };

        // Docker gives a single target any port of a range; the replicas here share the first.
        let count = entry.targets.len();
        if count > 1 && entry.published.as_ref().is_some_and(|range| range.len() != count) {
            item.error("needs exactly one published port for each target");
        } else {
            entries.push(entry);
        }
    }
    entries
}

/// Returns the target of each published TCP port.
fn tcp_targets(entries: &[PortEntry]) -> BTreeMap<u16, u16> {
    let tcp = entries.iter().filter(|entry| entry.protocol == Protocol::Tcp);
    tcp.flat_map(PortEntry::pairs).collect()
}

/// Opens all ports of an entry, or returns false and opens none.
fn publish(service: &mut Service<'_>, entry: &PortEntry, mappings: &mut Vec<PortMapping>) -> bool {
    let host_ip = entry.address.filter(|address| !address.is_unspecified());
    // Docker publishes no port of a container that has only internal networks.
    let is_internal = service.definition.mezzo.internal;
    if is_internal || entry.targets.len() > RANGE_MAX || !can_bind(service, entry) {
        return false;
    }

    let mapping = |target| PortMapping { host_port: Some(0), host_ip, ..entry.mapping(target) };
    if entry.published.is_none() {
        // On a cluster, the port would move with each restart, and be open to all roles.
        if !entry.is_host_mode && !service.project.options.is_dev {
            return false;
        }
        for target in entry.targets.clone() {
            add(mappings, mapping(target));
        }
        return true;
    }

    let is_routed = entry.protocol == Protocol::Tcp
        && host_ip.is_none()
        && !entry.is_host_mode
        && !service.is_job();
    let is_open =
        if is_routed { routers_open(service, entry) } else { agents_open(service, entry) };
    if !is_open {
        if is_routed && !service.project.options.is_dev {
            mark_private(entry, mappings);
        }
        return false;
    }

    for (port, target) in entry.pairs() {
        if is_routed {
            let route = Route::tcp(port, add(mappings, mapping(target)));
            push_unique(&mut service.definition.mezzo.routes, route);
        } else {
            service.is_exclusive = true;
            add(mappings, PortMapping { host_port: Some(port), ..mapping(target) });
        }
    }
    true
}

/// A loopback address means the user's machine, which only `mezzo dev` has.
fn can_bind(service: &Service<'_>, entry: &PortEntry) -> bool {
    let Some(address) = entry.address.filter(IpAddr::is_loopback) else { return true };
    service.project.options.is_dev
        && address.is_ipv4()
        && entry.pairs().all(|(port, _)| !RESERVED_PORTS.contains(&port))
}

/// Notes in the definition that the routers have not opened an entry. The user relies on that from
/// now on, so a later apply must not open the port just because it has become available.
fn mark_private(entry: &PortEntry, mappings: &mut Vec<PortMapping>) {
    expose(entry, PRIVATE_RANGE_MAX, mappings);
    if let Some(mapping) = mappings.iter_mut().find(|mapping| entry.starts_at(mapping)) {
        mapping.labels.insert(entry.private_label(), "true".to_owned());
    }
}

/// A service keeps its TCP routes, even if their ports are no longer allowed.
fn routers_open(service: &mut Service<'_>, entry: &PortEntry) -> bool {
    if service.definition.mezzo.routes.len() + entry.targets.len() > ROUTES_MAX {
        return false;
    }

    let project = service.project;
    let stored = project.deployed.app(&service.definition.id);
    let own = stored.map_or(&[][..], |app| &app.mezzo.routes);
    let mut ports = Vec::from_iter(entry.pairs().map(|(port, _)| port));
    ports.retain(|port| own.iter().all(|route| route.port != Some(*port)));

    service.output.publication.router_ports.extend(&ports);
    if ports.iter().any(|port| project.options.routing.project.closed_ports.contains(port)) {
        return false;
    }

    let label = entry.private_label();
    let mut mappings = stored.into_iter().flat_map(App::port_mappings);
    let was_private =
        mappings.any(|mapping| entry.starts_at(mapping) && mapping.labels.contains_key(&label));
    if was_private {
        offer_ports(service, entry, &ports);
        return false;
    }

    // Unlike a laptop's port, a port of the routers may be open to the internet.
    if !project.options.is_dev
        && let Some((port, target)) = entry.pairs().find(|(port, _)| ports.contains(port))
    {
        service.output.publication.added_routes.push(format!(
            "route: tcp://:{port} opens {}:{target} to all clients; write \
             127.0.0.1:{port}:{target} to keep the port private",
            service.name
        ));
    }
    true
}

/// Tells the user how to open those `ports` of a private entry that no flag opens yet.
fn offer_ports(service: &Service<'_>, entry: &PortEntry, ports: &[u16]) {
    let added = &service.project.options.routing.added;
    let is_requested =
        |port| added.iter().flat_map(|flag| &flag.url).any(|url| url.port == Some(port));

    let mut pairs = entry.pairs();
    if let Some((port, target)) =
        pairs.find(|(port, _)| ports.contains(port) && !is_requested(*port))
    {
        let name = service.name;
        service.node.get("ports").warn(format!(
            "port {port} is now available, but stays private; open it with \
             --route {name}:{target}=tcp://:{port}"
        ));
    }
}

/// A project keeps its ports while its own tasks use them, and while their agent may be down.
fn agents_open(service: &mut Service<'_>, entry: &PortEntry) -> bool {
    let project = service.project;
    let routing = &project.options.routing;
    let ports = Vec::from_iter(entry.pairs().map(|(port, _)| port));

    service.output.publication.agent_ports.extend(&ports);
    ports.iter().all(|port| {
        if project.deployed.has_host_port(*port) {
            project.options.lacks_agents || !routing.unoffered_ports.contains(port)
        } else {
            !routing.unavailable_ports.contains(port)
        }
    })
}

/// Lists the ports of an entry without host ports. A range above `count_max` gets only its first
/// port.
fn expose(entry: &PortEntry, count_max: usize, mappings: &mut Vec<PortMapping>) {
    let count = if entry.targets.len() > count_max { 1 } else { count_max };
    for target in entry.targets.clone().take(count) {
        if !mappings
            .iter()
            .any(|other| other.container_port == target && other.protocol == entry.protocol)
        {
            mappings.push(entry.mapping(target));
        }
    }
}

/// Tells the user of the entries that neither a route nor another entry has published.
fn list_private(service: &mut Service<'_>, entries: &[&PortEntry]) {
    let declared = routes::declared(service.node);
    let has_route = !declared.is_empty() || !service.definition.mezzo.routes.is_empty();
    let mappings = service.definition.container.port_mappings.as_deref().unwrap_or_default();

    for entry in entries {
        let first = *entry.targets.start();
        let last = *entry.targets.end();
        let is_published = |(index, mapping): (usize, &PortMapping)| {
            entry.starts_at(mapping)
                && (mapping.host_port.is_some()
                    || declared.iter().any(|route| route.port_index == index))
        };

        if first != last || !mappings.iter().enumerate().any(is_published) {
            let name = service.name.to_owned();
            let port =
                PrivatePort { service: name, first, last, protocol: entry.protocol, has_route };
            push_unique(&mut service.output.publication.private_ports, port);
        }
    }
}

/// Returns the index of a mapping. Joins TCP and UDP, because a definition may name each host port
/// only once.
fn add(mappings: &mut Vec<PortMapping>, new: PortMapping) -> usize {
    for (index, old) in mappings.iter_mut().enumerate() {
        if *old == new {
            return index;
        }
        if new.host_port > Some(0) && new == (PortMapping { protocol: new.protocol, ..old.clone() })
        {
            old.protocol = Protocol::Both;
            return index;
        }
    }

    mappings.push(new);
    mappings.len() - 1
}

impl PortEntry {
    fn short(text: &str) -> Option<PortEntry> {
        let (ports, name) = text.split_once('/').unwrap_or((text, "tcp"));
        let mut parts = ports.rsplitn(3, ':');
        Some(PortEntry {
            targets: range(parts.next()?)?,
            published: published(parts.next().unwrap_or_default())?,
            address: match parts.next() {
                None | Some("") => None,
                Some(text) => Some(address(text)?),
            },
            protocol: protocol(name)?,
            is_host_mode: false,
        })
    }

    fn long(item: &YamlNode<'_>) -> Option<PortEntry> {
        // These keys only describe the port, as in Docker.
        item.get("name");
        item.get("app_protocol");

        Some(PortEntry {
            published: item.get("published").parse("a port up to 65535", published).flatten(),
            address: item.get("host_ip").parse("an IP address", address),
            protocol: item.get("protocol").parse("'tcp' or 'udp'", protocol).unwrap_or_default(),
            is_host_mode: item.get("mode").choice(&["ingress", "host"]) == Some("host"),
            targets: item.get("target").required().parse("a port from 1 to 65535", range)?,
        })
    }

    /// Returns each published port with its target.
    fn pairs(&self) -> impl Iterator<Item = (u16, u16)> {
        self.published.clone().into_iter().flatten().zip(self.targets.clone())
    }

    /// Returns whether `mapping` has the first target.
    fn starts_at(&self, mapping: &PortMapping) -> bool {
        (mapping.container_port, mapping.protocol) == (*self.targets.start(), self.protocol)
    }

    fn private_label(&self) -> String {
        let port = self.published.as_ref().map_or(0, |range| *range.start());
        format!("MEZZO_PRIVATE_{port}")
    }

    fn mapping(&self, container_port: u16) -> PortMapping {
        PortMapping { container_port, protocol: self.protocol, ..PortMapping::default() }
    }
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range: RangeInclusive<u16> = first.parse().ok()?..=last.parse().ok()?;
    (*range.start() > 0 && !range.is_empty()).then_some(range)
}

/// Returns `Some(None)` for any port.
fn published(text: &str) -> Option<Option<RangeInclusive<u16>>> {
    if matches!(text, "" | "0") { Some(None) } else { range(text).map(Some) }
}

fn address(text: &str) -> Option<IpAddr> {
    text.trim_matches(['[', ']']).parse().ok()
}

fn protocol(name: &str) -> Option<Protocol> {
    match name.to_ascii_lowercase().as_str() {
        "tcp" => Some(Protocol::Tcp),
        "udp" => Some(Protocol::Udp),
        _ => None,
    }
}
