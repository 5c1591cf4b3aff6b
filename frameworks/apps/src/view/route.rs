//! The URLs of routes, and the reasons why they may not work.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use mezzo_apps_certificates::OrderObstacle;
use mezzo_apps_core::Scheduler;
use mezzo_apps_model::api::AppRoute;
use mezzo_apps_model::certificates::{CertificateState, CertificateStatus};
use mezzo_apps_model::routing::{RouteStatus, RouterStatus};
use mezzo_apps_model::{PathId, Route, RouteKey, RouteProtocol};
use mezzo_router_protocol::{BrokenPath, Report, RouterInfo, Traffic};
use mezzo_scheduler_shell::join_host_port;
use tokio::time::Instant;

use crate::embedded_router::moved_ports;
use crate::endpoints;
use crate::health::{failing_route, route_errors};
use crate::leader::State;
use crate::routers::{https_obstacle, passthrough_obstacle};

const SWITCHING: &str = "the site keeps serving HTTP until all routers have its certificate";

/// Describes routes with the routers' reports of one moment.
pub(crate) struct RouteView<'a> {
    state: &'a State,
    pub(crate) routers: Vec<RouterStatus>,
    /// The messages of the connected routers.
    failures: BTreeMap<RouteKey, Vec<String>>,
    /// A sentence for each connected router that can serve no HTTPS route.
    https_failures: Vec<String>,
    /// A sentence for each connected router that can serve no TLS route.
    passthrough_failures: Vec<String>,
    /// Number of connected routers that have not reached an instance of each route.
    unreached: BTreeMap<RouteKey, usize>,
    /// The router whose name and ports appear in URLs.
    example: RouterInfo,
    moved_ports: BTreeMap<u16, IpAddr>,
}

impl RouteView<'_> {
    pub(crate) fn new(state: &State) -> RouteView<'_> {
        let mut routers = Vec::new();
        let mut failures: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut https_failures = Vec::new();
        let mut passthrough_failures = Vec::new();
        let mut unreached: BTreeMap<RouteKey, usize> = BTreeMap::new();
        let reports = state.node.routers.read(|fleet| fleet.routers(Instant::now()));
        for (report, connected) in reports {
            if connected {
                let describe =
                    |obstacle: &str| format!("the router {} {obstacle}", report.router.name);
                https_failures.extend(https_obstacle(&report).map(describe));
                passthrough_failures.extend(passthrough_obstacle(&report).map(describe));
                for key in &report.unreached {
                    *unreached.entry(key.clone()).or_default() += 1;
                }
            }

            let Report { router, problems, overloads, broken_paths, .. } = report;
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

            let overloads = if connected { overloads } else { Vec::new() };
            let broken_paths =
                if connected { without_unready(&state.core, broken_paths) } else { Vec::new() };
            routers.push(RouterStatus {
                router,
                connected,
                problems: general,
                overloads,
                broken_paths,
            });
        }

        let best = routers.iter().min_by_key(|status| (!status.connected, status.router.embedded));
        let example = best.map(|status| status.router.clone()).unwrap_or_else(|| RouterInfo {
            http_ports: Vec::from_iter(state.node.router_port()),
            ..RouterInfo::default()
        });

        let moved_ports = moved_ports(&state.node.flags, &state.node.replica);
        RouteView {
            state,
            routers,
            failures,
            https_failures,
            passthrough_failures,
            unreached,
            example,
            moved_ports,
        }
    }

    pub(crate) fn http_port(&self) -> Option<u16> {
        self.example.http_ports.first().copied()
    }

    /// Returns the routes of an app in the order of its definition, with the unpublished routes
    /// last.
    pub(crate) fn of_app(&self, id: &PathId) -> Vec<AppRoute> {
        let published = self.state.core.catalog().published_routes(id);
        let unserved =
            Vec::from_iter(published.filter(|route| self.is_unserved(route)).map(Route::key));
        let routes = self.statuses(id).into_iter().map(|status| AppRoute {
            failed: unserved.contains(&status.key),
            problem: main_problem(&status),
            url: status.url,
        });
        routes.collect()
    }

    /// Returns a sentence about a route whose clients fail, although the app has a ready instance.
    pub(crate) fn warning(&self, id: &PathId) -> Option<String> {
        let core = &self.state.core;
        let errors = || route_errors(self.state, core.catalog().app(id)?);
        let warning = self.outage(id).or_else(errors)?;
        (core.ready_count(id) > 0).then_some(warning)
    }

    /// Returns whether the check of the routers reports the cause of an app's errors.
    pub(crate) fn blames_routers(&self, id: &PathId) -> bool {
        let mut overloads = self.routers.iter().flat_map(|status| &status.overloads);
        overloads.any(|overload| overload.app.as_ref().is_none_or(|app| *app == id.into()))
            || self.outage(id).is_some()
    }

    /// Describes the first route of an app that no router can serve.
    fn outage(&self, id: &PathId) -> Option<String> {
        let (route, cause) = (self.state.core.catalog().published_routes(id))
            .find_map(|route| Some((route, self.cause_of_outage(id, route)?)))?;

        let url = self.status(route, self.certificate(route), Vec::new()).url;
        Some(format!("requests to {url} fail, because {cause}"))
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
                    status.ready += self.state.core.ready_count(id);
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
            let certificate = self.certificate(route);
            let problems = self.problems(route, certificate.as_ref());

            let mut status = self.status(route, certificate, problems);
            status.switching = catalog.is_switching(id, &status.key);
            status.unreached = self.is_unreached(&status.key);
            if status.unreached || self.broken_path(id, route).is_some() {
                status.problems.push(self.describe_unreached(id, route));
            }
            status.problems.extend(failing_route(self.state, id, &status.key));
            status.failed = self.has_failed(route, &status);
            if status.switching {
                // The switch also waits until the masters have stored the certificate.
                if let Some(reason) = self.state.certificates.suspension()
                    && status.problems.is_empty()
                {
                    status.problems.push(OrderObstacle::Storage(reason.to_owned()).to_string());
                }
                status.problems.push(SWITCHING.to_owned());
            }
            statuses.push(status);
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
            ready: 0,
            sleeping: false,
            traffic: Traffic::default(),
            certificate,
            switching: false,
            unreached: false,
            failed: false,
            problems,
        }
    }

    fn certificate(&self, route: &Route) -> Option<CertificateStatus> {
        if !route.protocol.uses_tls() {
            return None;
        }
        self.state.certificates.status(&route.host, self.state.now().into())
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
        match route.protocol {
            RouteProtocol::Https => failures.extend_from_slice(&self.https_failures),
            RouteProtocol::Tls => failures.extend_from_slice(&self.passthrough_failures),
            RouteProtocol::Http | RouteProtocol::Grpc | RouteProtocol::Tcp => {}
        }
        failures
    }

    fn is_unreached(&self, key: &RouteKey) -> bool {
        let connected = || self.routers.iter().filter(|router| router.connected).count();
        self.unreached.get(key).is_some_and(|count| *count >= connected())
    }

    /// Returns a path that shows that no connected router reaches an instance of a route. Unlike
    /// `unreached`, it ignores the first seconds of an instance, and also covers later failures.
    fn broken_path(&self, id: &PathId, route: &Route) -> Option<&BrokenPath> {
        // The backends take time to list, and normally no path is broken.
        if self.routers.iter().all(|status| status.broken_paths.is_empty()) {
            return None;
        }

        let key = route.key();
        let rules = endpoints::rules(&self.state.core, id);
        let rule = rules.iter().find(|rule| rule.key == key)?;
        broken_for_all(&self.routers, &rule.backends)
    }

    fn cause_of_outage(&self, id: &PathId, route: &Route) -> Option<String> {
        if self.is_unserved(route) {
            return self.failures_of(route).into_iter().next();
        }

        // The routers attribute a shared route to its first app.
        let path = BrokenPath { app: id.into(), ..self.broken_path(id, route)?.clone() };
        Some(format!("{}; {}", self.describe_unreached(id, route), path.remedy()))
    }

    fn describe_unreached(&self, id: &PathId, route: &Route) -> String {
        let app = self.state.core.catalog().app(id);
        match app.and_then(|app| app.ports().nth(route.port_index)) {
            Some(port) if port.container_port != 0 => {
                format!("no instance accepts connections on its port {}", port.container_port)
            }
            _ => "no instance accepts connections".to_owned(),
        }
    }

    /// Returns whether routers are connected, and all of them have failed to serve a route.
    fn is_unserved(&self, route: &Route) -> bool {
        let connected = self.connected().count();
        connected > 0 && self.failures_of(route).len() >= connected
    }

    /// Returns whether waiting will not make a route work. Without routers, another load balancer
    /// may serve the route with its own certificate.
    fn has_failed(&self, route: &Route, status: &RouteStatus) -> bool {
        if self.connected().next().is_none() {
            return false;
        }

        let state = status.certificate.as_ref().map(|certificate| certificate.state);
        let lacks_certificate = route.protocol == RouteProtocol::Https
            && matches!(state, Some(CertificateState::Missing | CertificateState::Expired));
        let cannot_switch = status.switching && !self.https_failures.is_empty();
        lacks_certificate || cannot_switch || self.is_unserved(route)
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

/// Leaves out the instances that have not passed their own checks. The routers try them as the last
/// resort, but neither a router nor the network is to blame for them.
fn without_unready(core: &Scheduler, mut paths: Vec<BrokenPath>) -> Vec<BrokenPath> {
    paths.retain_mut(|path| {
        let Ok(id) = path.app.to_string().parse::<PathId>() else { return true };
        let unready = core.backends(&id).filter(|instance| !instance.is_ready());
        let unready = BTreeSet::from_iter(unready.flat_map(endpoints::addresses).flatten());

        path.ports.retain(|port| !unready.contains(&format!("{}:{port}", path.host)));
        !path.ports.is_empty()
    });
    paths
}

/// Returns a broken path to one of the `backends`, if the clients of each connected router fail on
/// such a path.
fn broken_for_all<'a>(routers: &'a [RouterStatus], backends: &[String]) -> Option<&'a BrokenPath> {
    let fails_route = |path: &&BrokenPath| {
        let mut addresses = path.ports.iter().map(|port| format!("{}:{port}", path.host));
        path.fails_clients && addresses.any(|address| backends.contains(&address))
    };

    let mut found = None;
    for status in routers.iter().filter(|status| status.connected) {
        found = Some(status.broken_paths.iter().find(fails_route)?);
    }
    found
}

/// Returns the first problem of a route, together with its effect on a switch to HTTPS.
fn main_problem(status: &RouteStatus) -> Option<String> {
    match &status.problems[..] {
        [cause, _, ..] if status.switching => Some(format!("{cause}; {SWITCHING}")),
        problems => problems.first().cloned(),
    }
}

/// Returns the URL for clients. A gRPC client needs the port in any case.
fn url(route: &Route, router: &RouterInfo, has_certificate: bool) -> String {
    let Route { host, path, protocol, .. } = route;
    let http_port = router.http_ports.first().copied();
    let port = match protocol {
        RouteProtocol::Http => http_port.filter(|port| *port != 80),
        RouteProtocol::Https | RouteProtocol::Tls => router.https_port.filter(|port| *port != 443),
        RouteProtocol::Grpc if has_certificate => router.https_port.or(http_port),
        RouteProtocol::Grpc => http_port,
        RouteProtocol::Tcp => route.port,
    };

    let host = if host.is_empty() { &router.name } else { host };
    let authority = port.map_or_else(|| host.clone(), |port| join_host_port(host, port));
    let scheme = if *protocol == RouteProtocol::Tls { "https" } else { protocol.scheme() };
    format!("{scheme}://{authority}{path}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_is_broken_only_if_the_clients_of_all_connected_routers_fail() {
        let router = |port, fails_clients| RouterStatus {
            router: RouterInfo::default(),
            connected: true,
            problems: Vec::new(),
            overloads: Vec::new(),
            broken_paths: vec![BrokenPath {
                app: "/web".into(),
                host: "192.0.2.1".to_owned(),
                ports: [port].into(),
                refused: true,
                fails_clients,
            }],
        };
        let failing = router(31000, true);
        let working = RouterStatus { broken_paths: Vec::new(), ..failing.clone() };
        let silent = RouterStatus { connected: false, ..working.clone() };
        let backends = ["192.0.2.1:31000".to_owned()];

        for (routers, is_broken) in [
            (vec![failing.clone(), silent.clone()], true),
            (vec![failing, working], false),
            (vec![silent], false),
            (vec![router(31000, false)], false),
            (vec![router(31001, true)], false),
        ] {
            assert_eq!(broken_for_all(&routers, &backends).is_some(), is_broken, "{routers:?}");
        }
    }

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
            ("tls://web", false, "https://web:8443"),
            ("tcp://:5432", false, "tcp://edge:5432"),
        ] {
            assert_eq!(url(&route.parse().unwrap(), &router, has_certificate), expected);
        }
    }
}
