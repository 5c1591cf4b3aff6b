//! The URLs of routes, and the reasons why they may not work.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use mezzo_apps_model::api::AppRoute;
use mezzo_apps_model::certificates::{CertificateState, CertificateStatus};
use mezzo_apps_model::routing::{RouteStatus, RouterStatus};
use mezzo_apps_model::{PathId, Route, RouteKey, RouteProtocol};
use mezzo_router_protocol::{Report, RouterInfo, Traffic};
use mezzo_scheduler_shell::join_host_port;
use tokio::time::Instant;

use crate::embedded_router::moved_ports;
use crate::endpoints;
use crate::leader::State;

/// Describes routes with the routers' reports of one moment.
pub(crate) struct RouteView<'a> {
    state: &'a State,
    pub(crate) routers: Vec<RouterStatus>,
    /// The messages of the connected routers.
    failures: BTreeMap<RouteKey, Vec<String>>,
    /// The router whose name and ports appear in URLs.
    example: RouterInfo,
    moved_ports: BTreeMap<u16, IpAddr>,
}

impl RouteView<'_> {
    pub(crate) fn new(state: &State) -> RouteView<'_> {
        let mut routers = Vec::new();
        let mut failures: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let reports = state.node.routers.read(|fleet| fleet.routers(Instant::now()));
        for (Report { router, problems, .. }, connected) in reports {
            let mut general = Vec::new();
            if problems.iter().any(|problem| problem.route.is_some()) {
                general.push("does not serve all routes".to_owned());
            }

            for problem in problems {
                match problem.route {
                    Some(key) if connected => {
                        let message =
                            format!("the router {} reports: {}", router.name, problem.message);
                        failures.entry(key).or_default().push(message);
                    }
                    Some(_) => {}
                    None => general.push(problem.message),
                }
            }

            routers.push(RouterStatus { router, connected, problems: general });
        }

        let best = routers.iter().min_by_key(|status| (!status.connected, status.router.embedded));
        let example = best.map(|status| status.router.clone()).unwrap_or_else(|| RouterInfo {
            http_ports: Vec::from_iter(state.node.router_port()),
            ..RouterInfo::default()
        });

        let moved_ports = moved_ports(&state.node.flags, &state.node.replica);
        RouteView { state, routers, failures, example, moved_ports }
    }

    pub(crate) fn http_port(&self) -> Option<u16> {
        self.example.http_ports.first().copied()
    }

    /// Returns the routes of an app in the order of its definition, with the unpublished routes
    /// last.
    pub(crate) fn of_app(&self, id: &PathId) -> Vec<AppRoute> {
        let connected = self.connected().count();
        let published = self.state.core.catalog().published_routes(id);
        let failed =
            published.filter(|route| connected > 0 && self.failures_of(route).len() >= connected);
        let failed = Vec::from_iter(failed.map(Route::key));
        let routes = self.statuses(id).into_iter().map(|status| AppRoute {
            failed: failed.contains(&status.key),
            url: status.url,
            problem: status.problems.into_iter().next(),
        });
        routes.collect()
    }

    /// Returns the routes of these apps with their backends and their traffic. A shared route
    /// appears once.
    pub(crate) fn of_apps<'b>(&self, ids: impl Iterator<Item = &'b PathId>) -> Vec<RouteStatus> {
        let mut published = BTreeMap::new();
        let mut unpublished = Vec::new();
        for id in ids {
            for status in self.statuses(id) {
                if status.published {
                    published.entry(status.key.clone()).or_insert(status).apps.push(id.clone());
                } else {
                    unpublished.push(RouteStatus { apps: vec![id.clone()], ..status });
                }
            }

            for rule in endpoints::rules(&self.state.core, id) {
                if let Some(status) = published.get_mut(&rule.key) {
                    status.backends.extend(rule.backends);
                    status.sleeping = status.apps.iter().all(|id| self.state.core.is_sleeping(id));
                    status.traffic =
                        self.state.node.routers.read(|fleet| fleet.counters.of(&rule.key));
                }
            }
        }

        published.into_values().chain(unpublished).collect()
    }

    /// Returns the routes of an app, without apps, backends and traffic.
    fn statuses(&self, id: &PathId) -> Vec<RouteStatus> {
        let catalog = self.state.core.catalog();
        let mut statuses = Vec::new();
        for route in catalog.published_routes(id) {
            let certificate = if route.protocol.uses_tls() {
                self.state.certificates.status(&route.host, self.state.now().into())
            } else {
                None
            };
            let problems = self.problems(route, certificate.as_ref());
            statuses.push(self.status(route, certificate, problems));
        }

        for (route, reason) in catalog.unpublished_routes(id) {
            let problems = vec![format!("the route is not published, because it {reason}")];
            statuses.push(RouteStatus { published: false, ..self.status(&route, None, problems) });
        }
        statuses
    }

    fn status(
        &self,
        route: &Route,
        certificate: Option<CertificateStatus>,
        problems: Vec<String>,
    ) -> RouteStatus {
        let has_certificate = certificate.as_ref().is_some_and(|status| status.expires.is_some());
        RouteStatus {
            key: route.key(),
            url: match self.moved_address(route) {
                Some(address) => format!("tcp://{address}"),
                None => url(route, &self.example, has_certificate),
            },
            apps: Vec::new(),
            published: true,
            backends: Vec::new(),
            sleeping: false,
            traffic: Traffic::default(),
            certificate,
            problems,
        }
    }

    fn connected(&self) -> impl Iterator<Item = &RouterInfo> {
        self.routers.iter().filter(|status| status.connected).map(|status| &status.router)
    }

    fn moved_address(&self, route: &Route) -> Option<SocketAddr> {
        let port = route.port?;
        Some(SocketAddr::new(*self.moved_ports.get(&port)?, port))
    }

    /// Returns a sentence for each connected router that cannot serve a route.
    fn failures_of(&self, route: &Route) -> Vec<String> {
        let mut failures = self.failures.get(&route.key()).cloned().unwrap_or_default();
        for RouterInfo { name, https_port, .. } in self.connected() {
            if route.protocol == RouteProtocol::Https && https_port.is_none() {
                failures.push(format!(
                    "the router {name} has no HTTPS port; set the app scheduler's \
                     --router-https-port, or run `mezzo router` instead"
                ));
            }
        }
        failures
    }

    fn problems(&self, route: &Route, certificate: Option<&CertificateStatus>) -> Vec<String> {
        let mut problems = self.failures_of(route);
        if self.connected().next().is_none() {
            problems.push("no router is connected to the app scheduler".to_owned());
        }

        if let Some(port) = self.moved_address(route).map(|address| address.port()) {
            problems.push(format!(
                "use this address, because `mezzo dev` itself has localhost:{port}; its flags, such \
                 as --app-port, free that port"
            ));
        }

        if let Some(CertificateStatus { state, problem, .. }) = certificate {
            problems.extend(problem.clone());
            if *state == CertificateState::Pending {
                problems.push("the certificate has not been issued yet".to_owned());
            }
        }

        problems
    }
}

/// Returns the URL for clients. A gRPC client needs the port in any case.
fn url(route: &Route, router: &RouterInfo, has_certificate: bool) -> String {
    let Route { host, path, protocol, .. } = route;
    let http_port = router.http_ports.first().copied();
    let port = match protocol {
        RouteProtocol::Http => http_port.filter(|port| *port != 80),
        RouteProtocol::Https => router.https_port.filter(|port| *port != 443),
        RouteProtocol::Grpc if has_certificate => router.https_port.or(http_port),
        RouteProtocol::Grpc => http_port,
        RouteProtocol::Tcp => route.port,
    };

    let host = if host.is_empty() { &router.name } else { host };
    let authority = port.map_or_else(|| host.clone(), |port| join_host_port(host, port));
    format!("{}://{authority}{path}", protocol.scheme())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_have_the_ports_that_clients_need() {
        let router = RouterInfo {
            name: "edge".to_owned(),
            http_ports: vec![80, 8088],
            https_port: Some(8443),
            ..RouterInfo::default()
        };
        for (route, has_certificate, expected) in [
            ("web/api", false, "http://web/api"),
            ("https://web/api", true, "https://web:8443/api"),
            ("grpc://api", true, "grpc://api:8443"),
            ("grpc://api", false, "grpc://api:80"),
            ("tcp://:5432", false, "tcp://edge:5432"),
        ] {
            assert_eq!(url(&route.parse().unwrap(), &router, has_certificate), expected);
        }
    }
}
