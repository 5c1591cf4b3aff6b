//! The routes of `--route`. The stored definition remembers them, so every checkout finds them.
//!
//! The default port is the first TCP port of `ports`, then of `expose`, and then the lowest port of
//! the image's `EXPOSE`. An HTTP route skips 22 and 443. A new `https://` route needs ACME for its
//! host, or a secret.
//!
//! The routers need a host port, so the first route to a port replaces the instances, and so does
//! the removal of its last route. A new `--route` moves its URL from any service of the file, and a
//! route in the file takes its place too. If a service outside the file has the URL, `apply` asks
//! for `--prune`.
//!
//! A rollback keeps a route, unless it undoes the release that added the route or its host port.

use std::collections::BTreeMap;

use mezzo_apps_model::{PortMapping, Protocol, Route, RouteProtocol};

use super::Service;
use crate::RouteRequest;
use crate::definition::routes_in;
use crate::node::YamlNode;
use crate::report::EXTENSION;

const SSH_PORT: u16 = 22;
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// A route, and the port in the container to which it leads.
struct RouteTarget {
    route: Route,
    port: u16,
    /// True for a stored route whose port the file listed at the last apply.
    was_listed: bool,
}

/// The reason why a service cannot have a route. The text follows the flag.
#[derive(Debug, thiserror::Error)]
enum RouteRefusal {
    #[error(
        "needs a URL, as in --route {0}=https://HOST, because the project has no wildcard domain; an administrator can set it with `mezzo cluster router --domain`"
    )]
    NoUrl(String),
    #[error(
        "the service and its image list no TCP port for this route; name the port, as in --route {0}:80=URL"
    )]
    NoPort(String),
    #[error("{published} is a published port; name its port in the container, which is {target}")]
    PublishedPort { published: u16, target: u16 },
    #[error(
        "the service ends TLS itself, so it gets the whole host and needs its own certificate; for a path or for --certificate, name a port that serves plain HTTP, as in --route {0}:80=URL"
    )]
    OwnTls(String),
    #[error(
        "{url} leads to port {port}, which the service no longer lists; pass --route-rm {service}={url}, and choose the new port with --route {service}[:PORT]=URL"
    )]
    PortIsGone { service: String, url: String, port: u16 },
    #[error("the file already has the route {0}, with another target; change the route there")]
    InFile(String),
    #[error(
        "a job, or a service with network_mode host or none, cannot have a route; leave the flag out, or pass --route-rm {0}"
    )]
    Unroutable(String),
}

/// Adds the remembered and the requested routes. `published` has the target of each published TCP
/// port.
pub(super) fn write(service: &mut Service<'_>, published: &BTreeMap<u16, u16>) {
    match targets(service, published) {
        Ok(targets) => {
            for RouteTarget { route, port, .. } in targets {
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

/// Returns the routes of a service's `x-mezzo`.
pub(super) fn declared(service: &YamlNode<'_>) -> Vec<Route> {
    let extension = &service.value[EXTENSION];
    [extension, &extension["mezzo"]].into_iter().flat_map(routes_in).collect()
}

fn targets(
    service: &mut Service<'_>,
    published: &BTreeMap<u16, u16>,
) -> Result<Vec<RouteTarget>, RouteRefusal> {
    let name = service.name;
    let project = service.project;
    let routing = &project.options.routing;
    let domain = routing.project.domain.as_ref();

    let mut stored = remembered(service);
    let mut requests = routing.added.iter().filter(|request| request.service == name).peekable();
    let has_routes = !stored.is_empty() || requests.peek().is_some();
    if has_routes && (service.is_job() || service.uses_host_network()) {
        return Err(RouteRefusal::Unroutable(name.to_owned()));
    }

    let mut targets = Vec::new();
    for request in requests {
        let route = request.address(domain).ok_or_else(|| RouteRefusal::NoUrl(name.to_owned()))?;
        if !is_in_file(service, request, &route)? {
            let known = stored.extract_if(.., |old| old.route.has_address_of(&route)).collect();
            targets.extend(requested(service, request, route, known, published)?);
        }
    }
    service.output.publication.added_routes.extend(targets.iter().map(|new| new.describe(name)));

    // A flag for another service moves its address there.
    let moved = Vec::from_iter(routing.added.iter().filter_map(|request| request.address(domain)));
    stored.retain(|old| !moved.iter().any(|route| route.has_address_of(&old.route)));
    targets.extend(stored);
    check_ports(service, &targets)?;

    // Repeating a flag must not change the definition.
    targets.sort_by_key(|target| target.route.key());
    targets.dedup_by_key(|target| (target.route.key(), target.port));
    Ok(targets)
}

/// Returns the stored routes of `--route` that neither `--route-rm` nor the file replaces.
fn remembered(service: &Service<'_>) -> Vec<RouteTarget> {
    let project = service.project;
    let mut targets = Vec::new();
    if let Some(app) = project.deployed.app(&service.definition.id) {
        for route in app.mezzo.routes.iter().filter(|route| route.remembered) {
            targets.extend(app.port_mappings().get(route.port_index).map(|mapping| RouteTarget {
                route: route.clone(),
                port: mapping.container_port,
                was_listed: mapping.name.is_none(),
            }));
        }
    }

    let removed = project.options.routing.removed.iter();
    for request in removed.filter(|request| request.service == service.name) {
        if targets.extract_if(.., |target| target.is_named_by(request)).count() == 0 {
            service.node.report.warn(
                &format!("--route-rm {}", service.name),
                "has no effect, because the service has no such route from --route",
            );
        }
    }

    targets.retain(|target| find_in_file(service, &target.route).is_none());
    targets
}

/// Returns the file's route with the address of `route`, and the name of its service.
fn find_in_file<'a>(service: &Service<'a>, route: &Route) -> Option<(&'a str, Route)> {
    let project = service.project;
    let of_ports = service.definition.mezzo.routes.iter().map(|own| (service.name, own.clone()));
    let of_extensions = project.services.iter().flat_map(|(name, node)| {
        declared(node).into_iter().map(move |route| (name.as_str(), route))
    });
    of_ports.chain(of_extensions).find(|(_, other)| other.has_address_of(route))
}

/// Returns true if the file has the requested route. Fails if its address leads elsewhere there.
fn is_in_file(
    service: &Service<'_>,
    request: &RouteRequest,
    route: &Route,
) -> Result<bool, RouteRefusal> {
    let Some((owner, found)) = find_in_file(service, route) else { return Ok(false) };
    let mappings = service.definition.container.port_mappings.as_deref().unwrap_or_default();
    let port = mappings.get(found.port_index).map(|mapping| mapping.container_port);

    let has_port = request.port.is_none() || request.port == port;
    if owner == service.name && found.protocol == route.protocol && has_port {
        Ok(true)
    } else {
        Err(RouteRefusal::InFile(found.to_string()))
    }
}

/// A stored route keeps its port, because another port may not be meant for the public. So that
/// port must not have been replaced.
fn check_ports(service: &Service<'_>, targets: &[RouteTarget]) -> Result<(), RouteRefusal> {
    let listed = listed_ports(service);
    for RouteTarget { route, port, was_listed } in targets {
        if *was_listed && !listed.is_empty() && !listed.contains(port) {
            let service = service.name.to_owned();
            return Err(RouteRefusal::PortIsGone { service, url: route.to_string(), port: *port });
        }
    }
    Ok(())
}

/// Returns the targets of a flag with the address `route`. `known` has the stored targets with that
/// address.
fn requested(
    service: &mut Service<'_>,
    request: &RouteRequest,
    route: Route,
    known: Vec<RouteTarget>,
    published: &BTreeMap<u16, u16>,
) -> Result<Vec<RouteTarget>, RouteRefusal> {
    let project = service.project;
    let certificate = &project.options.routing.certificate;
    let may_pass = request.port.is_none()
        && (request.url.is_none()
            || matches!(route.protocol, RouteProtocol::Https | RouteProtocol::Tls));
    let was_passed = known.iter().any(|old| old.route.protocol == RouteProtocol::Tls);
    let same = known.iter().find(|old| old.route.protocol == route.protocol && !was_passed);

    // A pipeline repeats its flags with each apply, which must not choose the port again.
    let is_repeated = if was_passed { may_pass } else { request.port.is_none() && same.is_some() };
    let mut targets = if is_repeated {
        known
    } else if may_pass && let Some(port) = tls_port(service, published) {
        let target = |protocol, port| RouteTarget::new(Route { protocol, ..route.clone() }, port);
        let plain = published.get(&HTTP_PORT).map(|port| target(RouteProtocol::Http, *port));
        Vec::from_iter(plain.into_iter().chain([target(RouteProtocol::Tls, port)]))
    } else {
        // Settings without a flag stay as they are.
        let route = same.map_or(route, |old| old.route.clone());
        let port = choose_port(service, request, published)?;
        Vec::from_iter(port.map(|port| RouteTarget::new(route, port)))
    };

    for RouteTarget { route, .. } in &mut targets {
        if route.protocol == RouteProtocol::Tls && (certificate.is_some() || !route.path.is_empty())
        {
            return Err(RouteRefusal::OwnTls(service.name.to_owned()));
        }
        if route.protocol.uses_tls() && certificate.is_some() {
            route.certificate.clone_from(certificate);
        }
    }
    Ok(targets)
}

/// Returns the port on which a service must get TLS. A proxy that publishes 443 has its own
/// certificates, and would redirect plain HTTP for ever.
fn tls_port(service: &Service<'_>, published: &BTreeMap<u16, u16>) -> Option<u16> {
    let listed = listed_ports(service);
    let has_only_tls = listed.contains(&HTTPS_PORT) && !listed.iter().copied().any(may_serve_http);
    published.get(&HTTPS_PORT).copied().or(has_only_tls.then_some(HTTPS_PORT))
}

/// Git servers list SSH first, and proxies may list TLS first.
fn may_serve_http(port: u16) -> bool {
    !matches!(port, SSH_PORT | HTTPS_PORT)
}

/// Returns `None` if the port depends on the image, whose ports are not known yet.
fn choose_port(
    service: &mut Service<'_>,
    request: &RouteRequest,
    published: &BTreeMap<u16, u16>,
) -> Result<Option<u16>, RouteRefusal> {
    let listed = listed_ports(service);
    if let Some(port) = request.port {
        return match published.get(&port) {
            Some(&target) if !listed.contains(&port) => {
                Err(RouteRefusal::PublishedPort { published: port, target })
            }
            _ => Ok(Some(port)),
        };
    }

    let is_http = request.url.as_ref().is_none_or(|url| url.protocol.has_requests());
    let fits = |port: &u16| {
        !is_http || (may_serve_http(*port) && published.get(&HTTPS_PORT) != Some(port))
    };
    if let Some(port) = listed.into_iter().find(fits) {
        return Ok(Some(port));
    }

    let project = service.project;
    let Some(images) = &project.options.routing.image_ports else {
        service.output.publication.needs_image_ports = true;
        return Ok(None);
    };
    let exposed = images.get(&service.definition.id).into_iter().flatten();
    match exposed.copied().find(fits) {
        Some(port) => Ok(Some(port)),
        None => Err(RouteRefusal::NoPort(service.name.to_owned())),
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

impl RouteTarget {
    fn new(route: Route, port: u16) -> RouteTarget {
        RouteTarget { route, port, was_listed: false }
    }

    /// A host's URL stands for both routes of a passed host.
    fn is_named_by(&self, request: &RouteRequest) -> bool {
        request.port.is_none_or(|port| port == self.port)
            && request.url.as_ref().is_none_or(|url| self.route.has_address_of(url))
    }

    fn describe(&self, service: &str) -> String {
        let RouteTarget { route, port, .. } = self;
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
