//! `ports` and `expose`. As in Swarm, a published TCP port is open on the routers, wherever the
//! instances run.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use mezzo_apps_model::routing::RESERVED_PORTS;
use mezzo_apps_model::{PortMapping, Protocol, Route};

use super::{Service, push_unique};
use crate::Options;
use crate::node::Node;

/// Maximum size of a range, which is the number of ports that an app can have.
const RANGE_MAX: usize = 256;
/// The ports that the agent of `mezzo dev` offers by default.
const DEV_PORTS: RangeInclusive<u16> = 1024..=32000;
const SYNTAX: &str =
    "[[IP:]PUBLISHED:]TARGET[/udp], with ports up to 65535 or ranges of up to 256 ports";

/// An item of `ports` or `expose`.
struct Entry {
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
        node.ignore(&["ports", "expose"], "of network_mode");
        return;
    }

    let mut mappings = Vec::new();
    for item in node.get("ports").items() {
        let entry = if item.value.is_object() {
            Entry::long(&item)
        } else {
            item.parse(SYNTAX, Entry::short)
        };
        if let Some(entry) = entry {
            publish(service, &entry, &item, &mut mappings);
        }
    }

    for item in node.get("expose").items() {
        let parse = |text: &str| if text.contains(':') { None } else { Entry::short(text) };
        if let Some(entry) = item.parse("a port or a range, such as 80 or 7000-7010/udp", parse) {
            expose(&entry, &mut mappings);
        }
    }

    service.definition.container.port_mappings = Some(mappings);
}

fn publish(
    service: &mut Service<'_>,
    entry: &Entry,
    origin: &Node<'_>,
    mappings: &mut Vec<PortMapping>,
) {
    let is_offered = |port| DEV_PORTS.contains(&port) && !RESERVED_PORTS.contains(&port);
    let is_local = service.project.options.is_dev
        && entry.published.clone().into_iter().flatten().all(is_offered);
    if entry
        .address
        .is_some_and(|address| address.is_loopback() && !(is_local && address.is_ipv4()))
    {
        origin.warn(
            "is not published, because it names a loopback address; use `mezzo port-forward`",
        );
        expose(entry, mappings);
        return;
    }

    if entry.published.as_ref().is_some_and(|published| published.len() != entry.targets.len()) {
        origin.error(
            "needs exactly one published port for each target; the replicas share that port",
        );
        return;
    }

    let host_ip = entry.address.filter(|address| !address.is_unspecified());
    let is_routed = entry.protocol == Protocol::Tcp
        && host_ip.is_none()
        && !entry.is_host_mode
        && !service.is_job();

    let mut published = entry.published.clone().into_iter().flatten();
    for target in entry.targets.clone() {
        let mapping = PortMapping { host_port: Some(0), host_ip, ..entry.mapping(target) };
        match published.next() {
            Some(port) if is_routed => {
                let route = Route::tcp(port, add(mappings, mapping));
                if let Some(refusal) = refusal(service.project.options, port, target) {
                    origin.error(refusal);
                } else {
                    push_unique(&mut service.definition.mezzo.routes, route);
                }
            }
            Some(port) => {
                origin.note(
                    "is open on the instance's own agent, whose --resources must include the port",
                );
                service.is_exclusive = true;
                add(mappings, PortMapping { host_port: Some(port), ..mapping });
            }
            None => {
                origin.note(
                    "gets any free port of the instance's agent, which `mezzo app show` lists",
                );
                add(mappings, mapping);
            }
        }
    }
}

/// Explains why the routers do not open `port`. The scheduler would refuse the route too, but not
/// in the file's terms.
fn refusal(options: &Options, port: u16, target: u16) -> Option<String> {
    let allowed = options.allowed_ports.as_ref()?;
    let is_for_daemons = RESERVED_PORTS.contains(&port) || matches!(port, 80 | 443);
    if allowed.contains(port) || options.routed_ports.contains(&port) {
        return None;
    }
    let other_port = if is_for_daemons { "choose another port, and " } else { "" };
    Some(format!(
        "the routers do not open port {port} (allowed: {allowed}). Other services need no `ports`. \
         For HTTP, use `expose: [{target}]` and `x-mezzo: {{routes: [https://HOST]}}`. For other \
         clients, {other_port}ask an administrator for `mezzo cluster router --tcp-ports`"
    ))
}

fn expose(entry: &Entry, mappings: &mut Vec<PortMapping>) {
    for target in entry.targets.clone() {
        if !mappings
            .iter()
            .any(|other| other.container_port == target && other.protocol == entry.protocol)
        {
            mappings.push(entry.mapping(target));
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

impl Entry {
    fn short(text: &str) -> Option<Entry> {
        let (ports, name) = text.split_once('/').unwrap_or((text, "tcp"));
        let mut parts = ports.rsplitn(3, ':');
        Some(Entry {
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

    fn long(item: &Node<'_>) -> Option<Entry> {
        item.ignore(&["name", "app_protocol"], "it only describes the port");
        Some(Entry {
            published: item.get("published").parse("a port up to 65535", published).flatten(),
            address: item.get("host_ip").parse("an IP address", address),
            protocol: item.get("protocol").parse("'tcp' or 'udp'", protocol).unwrap_or_default(),
            is_host_mode: item.get("mode").choice(&["ingress", "host"]) == Some("host"),
            targets: item.get("target").required().parse("a port from 1 to 65535", range)?,
        })
    }

    fn mapping(&self, container_port: u16) -> PortMapping {
        PortMapping { container_port, protocol: self.protocol, ..PortMapping::default() }
    }
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range: RangeInclusive<u16> = first.parse().ok()?..=last.parse().ok()?;
    (*range.start() > 0 && (1..=RANGE_MAX).contains(&range.len())).then_some(range)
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
