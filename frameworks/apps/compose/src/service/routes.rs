//! The routes of `--route`. The stored definition remembers them, so every checkout finds them.

use std::collections::BTreeMap;

use mezzo_apps_model::{PortMapping, Protocol, Route, RouteProtocol};

use super::Service;
use crate::RouteRequest;
use crate::definition::routes_in;
use crate::report::EXTENSION;

const SSH_PORT: u16 = 22;
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// A route, and the port in the container to which it leads.
struct Target {
    route: Route,
    port: u16,
}

/// The reason why a service cannot have a route. The text follows the flag.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error(
        "needs a URL, as in --route {0}=https://HOST, because the project has no wildcard domain; an administrator can set it with `mezzo cluster router --domain`"
    )]
    NoUrl(String),
    #[error("the service and its image list no TCP port; name the port, as in --route {0}:80=URL")]
    NoPort(String),
    #[error("{published} is a published port; name its port in the container, which is {target}")]
    PublishedPort { published: u16, target: u16 },
    #[error(
        "the service publishes 443, so it gets the whole host and needs its own certificate; for a path or for --certificate, name a port that serves plain HTTP"
    )]
    OwnTls,
    #[error(
        "{url} leads to port {port}, which the service no longer lists; choose the port with --route {service}:PORT={url}, or pass --route-rm {service}={url}"
    )]
    PortIsGone { service: String, url: String, port: u16 },
    #[error(
        "a job or a service with network_mode cannot have a route; leave the flag out, or pass --route-rm {0}"
    )]
    Unroutable(String),
}

/// Adds the remembered and the requested routes. `published` has the target of each published TCP
/// port.
pub(super) fn write(service: &mut Service<'_>, published: &BTreeMap<u16, u16>) {
    match targets(service, published) {
        Ok(targets) => {
            for Target { route, port } in targets {
                let mappings = service.definition.container.port_mappings.get_or_insert_default();
                let port_index = open_to_routers(mappings, port);
                service.definition.mezzo.routes.push(Route {
                    port_index,
                    remembered: true,
                    ..route
                });
            }
        }
        Err(refusal) => service.node.report.error(&format!("--route {}", service.name), refusal),
    }
}

/// Returns the routes of `x-mezzo`.
pub(super) fn declared(service: &Service<'_>) -> Vec<Route> {
    let extension = &service.node.value[EXTENSION];
    [extension, &extension["mezzo"]].into_iter().flat_map(routes_in).collect()
}

fn targets(
    service: &mut Service<'_>,
    published: &BTreeMap<u16, u16>,
) -> Result<Vec<Target>, Refusal> {
    let name = service.name;
    let project = service.project;
    let requests =
        Vec::from_iter(project.options.routing.added.iter().filter(|flag| flag.service == name));

    let mut targets = remembered(service)?;
    let has_routes = !targets.is_empty() || !requests.is_empty();
    if has_routes && (service.is_job() || service.uses_host_network()) {
        return Err(Refusal::Unroutable(name.to_owned()));
    }

    for request in requests {
        for target in requested(service, request, published)? {
            service.output.publication.added_routes.push(target.describe(name));
            targets.push(target);
        }
    }

    // Repeating a flag must not change the definition.
    targets.sort_by_key(|target| target.route.key());
    Ok(targets)
}

/// Returns the stored routes of `--route` that no flag and no key of the file replaces. Each keeps
/// its port, because another port may not be meant for the public.
fn remembered(service: &Service<'_>) -> Result<Vec<Target>, Refusal> {
    let routing = &service.project.options.routing;
    let domain = routing.project.domain.as_ref();
    let mut successors = declared(service);
    successors.extend_from_slice(&service.definition.mezzo.routes);
    successors.extend(routing.added.iter().filter_map(|request| request.address(domain)));

    let mut stored = stored_targets(service);
    for request in routing.removed.iter().filter(|request| request.service == service.name) {
        if stored.extract_if(.., |(target, _)| target.is_named_by(request)).count() == 0 {
            service.node.report.warn(
                &format!("--route-rm {}", service.name),
                "has no effect, because the service has no such route from --route",
            );
        }
    }
    stored.retain(|(target, _)| !successors.iter().any(|route| target.has_address_of(route)));

    let listed = listed_ports(service);
    for (Target { route, port }, was_listed) in &stored {
        if *was_listed && !listed.is_empty() && !listed.contains(port) {
            let service = service.name.to_owned();
            return Err(Refusal::PortIsGone { service, url: route.to_string(), port: *port });
        }
    }
    Ok(stored.into_iter().map(|(target, _)| target).collect())
}

/// Returns the stored routes of `--route`, each with `true` if the file listed its port.
fn stored_targets(service: &Service<'_>) -> Vec<(Target, bool)> {
    let Some(app) = service.project.deployed.app(&service.definition.id) else { return Vec::new() };
    let mut targets = Vec::new();
    for route in app.mezzo.routes.iter().filter(|route| route.remembered) {
        if let Some(mapping) = app.port_mappings().get(route.port_index) {
            let target = Target { route: route.clone(), port: mapping.container_port };
            targets.push((target, mapping.name.is_none()));
        }
    }
    targets
}

fn requested(
    service: &mut Service<'_>,
    request: &RouteRequest,
    published: &BTreeMap<u16, u16>,
) -> Result<Vec<Target>, Refusal> {
    let project = service.project;
    let routing = &project.options.routing;
    let address = request.address(routing.project.domain.as_ref());
    let mut route = address.ok_or_else(|| Refusal::NoUrl(service.name.to_owned()))?;

    // A proxy with its own certificates would redirect plain HTTP for ever.
    let wants_tls = request.url.is_none()
        || matches!(route.protocol, RouteProtocol::Https | RouteProtocol::Tls);
    if wants_tls
        && request.port.is_none()
        && let Some(&port) = published.get(&HTTPS_PORT)
    {
        if !route.path.is_empty() || routing.certificate.is_some() {
            return Err(Refusal::OwnTls);
        }

        let target = |protocol, port| Target { route: Route { protocol, ..route.clone() }, port };
        let mut targets = vec![target(RouteProtocol::Tls, port)];
        targets.extend(published.get(&HTTP_PORT).map(|port| target(RouteProtocol::Http, *port)));
        return Ok(targets);
    }

    // Settings without a flag stay as they are.
    let mut stored = stored_targets(service).into_iter().map(|(target, _)| target.route);
    if let Some(old) = stored.find(|old| old.key() == route.key() && old.protocol == route.protocol)
    {
        route = old;
    }
    if route.protocol.uses_tls() && routing.certificate.is_some() {
        route.certificate.clone_from(&routing.certificate);
    }

    let port = choose_port(service, request, published)?;
    Ok(Vec::from_iter(port.map(|port| Target { route, port })))
}

/// Returns `None` if the port depends on the image, whose ports are not known yet.
fn choose_port(
    service: &mut Service<'_>,
    request: &RouteRequest,
    published: &BTreeMap<u16, u16>,
) -> Result<Option<u16>, Refusal> {
    let listed = listed_ports(service);
    if let Some(port) = request.port {
        return match published.get(&port) {
            Some(&target) if !listed.contains(&port) => {
                Err(Refusal::PublishedPort { published: port, target })
            }
            _ => Ok(Some(port)),
        };
    }

    let is_http = request.url.as_ref().is_none_or(|url| url.protocol.has_requests());
    // A proxy's first port may be its port for TLS.
    if is_http && published.contains_key(&HTTPS_PORT) && published.contains_key(&HTTP_PORT) {
        return Ok(published.get(&HTTP_PORT).copied());
    }

    // Git servers list SSH first.
    let first = |ports: &[u16]| ports.iter().copied().find(|port| !is_http || *port != SSH_PORT);
    if let Some(port) = first(&listed) {
        return Ok(Some(port));
    }

    let project = service.project;
    let Some(images) = &project.options.routing.image_ports else {
        service.output.publication.needs_image_ports = true;
        return Ok(None);
    };
    match images.get(&service.definition.id).and_then(|ports| first(ports)) {
        Some(port) => Ok(Some(port)),
        None => Err(Refusal::NoPort(service.name.to_owned())),
    }
}

/// Returns the TCP ports of `ports` and `expose`, in their order.
fn listed_ports(service: &Service<'_>) -> Vec<u16> {
    let mappings = service.definition.container.port_mappings.iter().flatten();
    let tcp = mappings.filter(|mapping| mapping.protocol != Protocol::Udp);
    tcp.map(|mapping| mapping.container_port).collect()
}

/// Gives a port a host port, because routers reach no other port. Returns its index.
fn open_to_routers(mappings: &mut Vec<PortMapping>, port: u16) -> usize {
    let position = mappings.iter().position(|mapping| {
        mapping.container_port == port
            && mapping.protocol != Protocol::Udp
            && mapping.host_ip.is_none()
    });
    let index = position.unwrap_or(mappings.len());

    if position.is_none() {
        // The name tells the next apply that the file has never listed the port.
        let name = Some(format!("route-{port}"));
        mappings.push(PortMapping { container_port: port, name, ..PortMapping::default() });
    }
    mappings[index].host_port.get_or_insert(0);
    index
}

impl Target {
    /// Ignores the protocol, so that a host's URL stands for both routes of a passed host.
    fn has_address_of(&self, other: &Route) -> bool {
        let Route { host, path, port, .. } = &self.route;
        (host, path, port) == (&other.host, &other.path, &other.port)
    }

    fn is_named_by(&self, request: &RouteRequest) -> bool {
        request.port.is_none_or(|port| port == self.port)
            && request.url.as_ref().is_none_or(|url| self.has_address_of(url))
    }

    fn describe(&self, service: &str) -> String {
        let Target { route, port } = self;
        if route.protocol != RouteProtocol::Tls {
            return format!("route: {route} leads to {service}:{port}");
        }
        format!(
            "route: https://{} passes TLS through to {service}:{port}, which needs its own \
             certificate, and sees the router's address instead of the client's address",
            route.host
        )
    }
}
