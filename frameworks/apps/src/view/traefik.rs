//! Routes as a dynamic configuration of Traefik 3. Traefik refuses empty sections, so they exist
//! only when used.
//!
//! Traefik gets the routes of the apps that its principal may view, and redirects an `https://`
//! route at once. A route's service has a name such as `shop.example.org/api@http`, which an
//! operator's own router with middlewares can use. After a restore of the masters, the endpoint
//! answers 503 until no app is held, for at most 10 minutes, so Traefik keeps its routes.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{RouteKey, RouteProtocol};
use mezzo_router_protocol::{Endpoints, Rule};
use serde::Serialize;

const REDIRECT: &str = "redirect-to-https";

/// The response of `/mezzo/v1/traefik`.
#[derive(Serialize)]
pub(crate) struct TraefikConfig<'a> {
    http: Sections<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tcp: Option<Sections<'a>>,
}

impl<'a> TraefikConfig<'a> {
    /// Returns the configuration for `apps`. `resolver` names the resolver of Traefik that orders
    /// certificates.
    pub(crate) fn new(apps: impl Iterator<Item = Endpoints>, resolver: Option<&'a str>) -> Self {
        let mut config = Self { http: Sections::default(), tcp: None };

        // Traefik ignores an empty configuration, so this entry also lets it drop the last route.
        let redirect_scheme = RedirectScheme { scheme: "https", permanent: true };
        config.http.middlewares.insert(REDIRECT.to_owned(), Middleware { redirect_scheme });

        for rule in merge(apps) {
            match &rule.key {
                RouteKey::Http { host, path } => {
                    config.add_http_service(&rule);
                    config.add_http_routers(&rule, &condition(host, path), resolver);
                }
                RouteKey::Tls { server_name } => config.add_passthrough(server_name, rule.backends),
                RouteKey::Tcp { port } => config.add_tcp(*port, rule.backends),
            }
        }
        config
    }

    fn add_http_service(&mut self, rule: &Rule) {
        let name = rule.key.to_string();

        let mut servers_transport = None;
        if let Some(timeout) = rule.timeout {
            let response_header_timeout = format!("{}ms", timeout.0.as_millis());
            let forwarding_timeouts = ForwardingTimeouts { response_header_timeout };
            self.http
                .servers_transports
                .insert(name.clone(), ServersTransport { forwarding_timeouts });
            servers_transport = Some(name.clone());
        }

        let scheme = if rule.protocol == RouteProtocol::Grpc { "h2c" } else { "http" };
        let urls = rule.backends.iter().map(|backend| format!("{scheme}://{backend}"));
        let load_balancer = LoadBalancer::Http {
            pass_host_header: true,
            servers: urls.map(TraefikServer::Url).collect(),
            servers_transport,
        };
        self.http.services.insert(name, TraefikService { load_balancer });
    }

    /// Adds a route to both entry points, so that a path leads to the same app with and without
    /// TLS.
    fn add_http_routers(&mut self, rule: &Rule, condition: &str, resolver: Option<&'a str>) {
        let name = rule.key.to_string();

        let mut plain = Router::new("web", condition, &name);
        if rule.protocol == RouteProtocol::Https {
            plain.middlewares.push(REDIRECT);
        }
        self.http.routers.insert(name.clone(), plain);

        let mut secure = Router::new("websecure", condition, &name);
        let cert_resolver = if rule.protocol.uses_tls() { resolver } else { None };
        secure.tls = Some(Tls { cert_resolver, passthrough: false });
        self.http.routers.insert(format!("tls:{name}"), secure);
    }

    /// Must follow the HTTP route of the host, whose router for TLS Traefik would prefer.
    fn add_passthrough(&mut self, host: &str, backends: Vec<String>) {
        let name = format!("tls:{host}");
        self.http.routers.remove(&name);

        let mut router = Router::new("websecure", &format!("HostSNI(`{host}`)"), &name);
        router.tls = Some(Tls { cert_resolver: None, passthrough: true });
        let servers = backends.into_iter().map(TraefikServer::Address).collect();

        let tcp = self.tcp.get_or_insert_default();
        tcp.routers.insert(name.clone(), router);
        tcp.services.insert(name, TraefikService { load_balancer: LoadBalancer::Tcp { servers } });
    }

    fn add_tcp(&mut self, port: u16, backends: Vec<String>) {
        let name = format!("tcp-{port}");
        let servers = backends.into_iter().map(TraefikServer::Address).collect();

        let tcp = self.tcp.get_or_insert_default();
        tcp.routers.insert(name.clone(), Router::new(&name, "HostSNI(`*`)", &name));
        tcp.services.insert(name, TraefikService { load_balancer: LoadBalancer::Tcp { servers } });
    }
}

/// The entries for one protocol, by name. The types have the names of Traefik's manual.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Sections<'a> {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    middlewares: BTreeMap<String, Middleware>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    servers_transports: BTreeMap<String, ServersTransport>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    services: BTreeMap<String, TraefikService>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    routers: BTreeMap<String, Router<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Middleware {
    redirect_scheme: RedirectScheme,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServersTransport {
    forwarding_timeouts: ForwardingTimeouts,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TraefikService {
    load_balancer: LoadBalancer,
}

#[derive(Serialize)]
struct RedirectScheme {
    scheme: &'static str,
    permanent: bool,
}

/// Sends the traffic of an entry point that matches `rule` to a service.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Router<'a> {
    entry_points: [String; 1],
    rule: String,
    service: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    middlewares: Vec<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls: Option<Tls<'a>>,
}

impl Router<'_> {
    fn new(entry_point: &str, rule: &str, service: &str) -> Self {
        Self {
            entry_points: [entry_point.to_owned()],
            rule: rule.to_owned(),
            service: service.to_owned(),
            middlewares: Vec::new(),
            tls: None,
        }
    }
}

/// Enables TLS for a router, even as an empty object.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Tls<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    cert_resolver: Option<&'a str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    passthrough: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ForwardingTimeouts {
    response_header_timeout: String,
}

#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum LoadBalancer {
    Http {
        pass_host_header: bool,
        servers: Vec<TraefikServer>,
        #[serde(skip_serializing_if = "Option::is_none")]
        servers_transport: Option<String>,
    },
    Tcp {
        servers: Vec<TraefikServer>,
    },
}

/// A backend: a URL for HTTP, or `host:port` for TCP.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
enum TraefikServer {
    Url(String),
    Address(String),
}

/// Joins the backends of shared routes. Traefik does not probe backends, so it gets suspect and
/// unconfirmed backends only as the last resort.
fn merge(apps: impl Iterator<Item = Endpoints>) -> Vec<Rule> {
    let mut rules = BTreeMap::new();
    let mut suspects = BTreeSet::new();
    let mut unconfirmed = BTreeSet::new();
    for app in apps {
        suspects.extend(app.suspects);
        unconfirmed.extend(app.unconfirmed);
        for mut rule in app.rules.into_iter().chain(app.passthrough) {
            let backends = std::mem::take(&mut rule.backends);
            rules.entry(rule.key.clone()).or_insert(rule).backends.extend(backends);
        }
    }

    for Rule { backends, .. } in rules.values_mut() {
        for avoided in [&suspects, &unconfirmed] {
            if !backends.iter().all(|backend| avoided.contains(backend)) {
                backends.retain(|backend| !avoided.contains(backend));
            }
        }
    }

    rules.into_values().collect()
}

/// Matches whole segments. Traefik prefers the longest condition, which has the longest path.
fn condition(host: &str, path: &str) -> String {
    match path {
        "" => format!("Host(`{host}`)"),
        _ => format!("Host(`{host}`) && (Path(`{path}`) || PathPrefix(`{path}/`))"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn passed_host_has_no_http_router_for_tls() {
        let rules = ["tls://web", "web"].map(|url| {
            let route: mezzo_apps_model::Route = url.parse().unwrap();
            Rule { key: route.key(), protocol: route.protocol, timeout: None, backends: Vec::new() }
        });
        let app = Endpoints::new("/web".into(), rules.into());

        let config = json!(TraefikConfig::new(std::iter::once(app), None));
        assert_eq!(config["tcp"]["routers"]["tls:web"]["tls"], json!({ "passthrough": true }));
        assert_eq!(config["http"]["routers"].as_object().unwrap().len(), 1);
    }

    #[test]
    fn has_only_the_redirect_without_routes() {
        let config = TraefikConfig::new(std::iter::empty(), None);

        let redirect = json!({ "redirectScheme": { "scheme": "https", "permanent": true } });
        assert_eq!(json!(config), json!({ "http": { "middlewares": { REDIRECT: redirect } } }));
    }
}
