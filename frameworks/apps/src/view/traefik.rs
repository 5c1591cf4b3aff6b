//! Routes as a dynamic configuration of Traefik 3. Traefik refuses empty sections, so they exist
//! only when used.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{RouteKey, RouteProtocol};
use mezzo_router_protocol::{Endpoints, Rule};
use serde::Serialize;

use crate::json::Object;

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
        let mut config = Self { http: Sections::new(), tcp: None };

        // Traefik ignores an empty configuration, so this entry also lets it drop the last route.
        let redirect_scheme = RedirectScheme { scheme: "https", permanent: true };
        config.http.add(REDIRECT, Entry::Middleware { redirect_scheme });

        for rule in merge(apps) {
            match &rule.key {
                RouteKey::Http { host, path } => {
                    config.add_http_service(&rule);
                    config.add_http_routers(&rule, &condition(host, path), resolver);
                }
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
            self.http.add(&name, Entry::ServersTransport { forwarding_timeouts });
            servers_transport = Some(name.clone());
        }

        let scheme = if rule.protocol == RouteProtocol::Grpc { "h2c" } else { "http" };
        let urls = rule.backends.iter().map(|backend| format!("{scheme}://{backend}"));
        let load_balancer = LoadBalancer::Http {
            pass_host_header: true,
            servers: urls.map(Server::Url).collect(),
            servers_transport,
        };
        self.http.add(&name, Entry::Service { load_balancer });
    }

    /// Adds a route to both entry points, so that a path leads to the same app with and without
    /// TLS.
    fn add_http_routers(&mut self, rule: &Rule, condition: &str, resolver: Option<&'a str>) {
        let name = rule.key.to_string();

        let mut plain = Router::new("web", condition, &name);
        if rule.protocol == RouteProtocol::Https {
            plain.middlewares.push(REDIRECT);
        }
        self.http.add(&name, Entry::Router(plain));

        let mut secure = Router::new("websecure", condition, &name);
        let cert_resolver = if rule.protocol.uses_tls() { resolver } else { None };
        secure.tls = Some(Tls { cert_resolver });
        self.http.add(&format!("tls:{name}"), Entry::Router(secure));
    }

    fn add_tcp(&mut self, port: u16, backends: Vec<String>) {
        let name = format!("tcp-{port}");
        let servers = backends.into_iter().map(Server::Address).collect();

        let tcp = self.tcp.get_or_insert_with(Sections::new);
        tcp.add(&name, Entry::Router(Router::new(&name, "HostSNI(`*`)", &name)));
        tcp.add(&name, Entry::Service { load_balancer: LoadBalancer::Tcp { servers } });
    }
}

/// The entries for one protocol, by section and name.
#[derive(Serialize)]
struct Sections<'a>(Object<&'static str, Object<String, Entry<'a>>>);

impl<'a> Sections<'a> {
    fn new() -> Self {
        Self(Object(Vec::new()))
    }

    /// Adds an entry to its section, and creates the section if necessary.
    fn add(&mut self, name: &str, entry: Entry<'a>) {
        let Self(Object(sections)) = self;
        let section = entry.section();
        let named = (name.to_owned(), entry);

        match sections.iter_mut().find(|(key, _)| *key == section) {
            Some((_, Object(entries))) => entries.push(named),
            None => sections.push((section, Object(vec![named]))),
        }
    }
}

/// An item of the configuration. The variants and their types have the names of Traefik's manual.
#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum Entry<'a> {
    Middleware { redirect_scheme: RedirectScheme },
    Router(Router<'a>),
    ServersTransport { forwarding_timeouts: ForwardingTimeouts },
    Service { load_balancer: LoadBalancer },
}

impl Entry<'_> {
    fn section(&self) -> &'static str {
        match self {
            Self::Middleware { .. } => "middlewares",
            Self::Router(_) => "routers",
            Self::ServersTransport { .. } => "serversTransports",
            Self::Service { .. } => "services",
        }
    }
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
        servers: Vec<Server>,
        #[serde(skip_serializing_if = "Option::is_none")]
        servers_transport: Option<String>,
    },
    Tcp {
        servers: Vec<Server>,
    },
}

/// A backend: a URL for HTTP, or `host:port` for TCP.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
enum Server {
    Url(String),
    Address(String),
}

/// Joins the backends of shared routes. Traefik does not probe backends, so it gets suspects only
/// as the last resort.
fn merge(apps: impl Iterator<Item = Endpoints>) -> Vec<Rule> {
    let mut rules = BTreeMap::new();
    let mut suspects = BTreeSet::new();
    for app in apps {
        suspects.extend(app.suspects);
        for mut rule in app.rules {
            let backends = std::mem::take(&mut rule.backends);
            rules.entry(rule.key.clone()).or_insert(rule).backends.extend(backends);
        }
    }

    for Rule { backends, .. } in rules.values_mut() {
        if !backends.iter().all(|backend| suspects.contains(backend)) {
            backends.retain(|backend| !suspects.contains(backend));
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
    fn has_only_the_redirect_without_routes() {
        let config = TraefikConfig::new(std::iter::empty(), None);

        let redirect = json!({ "redirectScheme": { "scheme": "https", "permanent": true } });
        assert_eq!(json!(config), json!({ "http": { "middlewares": { REDIRECT: redirect } } }));
    }
}
