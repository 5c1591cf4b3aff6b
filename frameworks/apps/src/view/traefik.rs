//! Routes as a dynamic configuration of Traefik 3. Traefik refuses empty sections, so they exist
//! only when used.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{RouteKey, RouteProtocol};
use mezzo_router_protocol::{Endpoints, Rule};
use serde_json::{Value, json};

const REDIRECT: &str = "redirect-to-https";

/// Returns the configuration for `apps`. `resolver` names the resolver of Traefik that orders
/// certificates.
pub(crate) fn traefik(apps: impl Iterator<Item = Endpoints>, resolver: Option<&str>) -> Value {
    // Traefik ignores an empty configuration, so this entry also lets it drop the last route.
    let redirect = json!({ "redirectScheme": { "scheme": "https", "permanent": true } });
    let mut config = json!({ "http": { "middlewares": { REDIRECT: redirect } } });
    for rule in merge(apps) {
        match &rule.key {
            RouteKey::Http { host, path } => {
                add_http_service(&mut config["http"], &rule);
                add_http_routers(&mut config["http"], &rule, &condition(host, path), resolver);
            }
            RouteKey::Tcp { port } => add_tcp(&mut config["tcp"], *port, &rule.backends),
        }
    }
    config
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

fn add_http_service(http: &mut Value, rule: &Rule) {
    let name = rule.key.to_string();
    let scheme = if rule.protocol == RouteProtocol::Grpc { "h2c" } else { "http" };
    let servers =
        rule.backends.iter().map(|backend| json!({ "url": format!("{scheme}://{backend}") }));
    let mut balancer = json!({ "passHostHeader": true, "servers": Vec::from_iter(servers) });
    if let Some(timeout) = rule.timeout {
        http["serversTransports"][&name]["forwardingTimeouts"]["responseHeaderTimeout"] =
            format!("{}ms", timeout.0.as_millis()).into();
        balancer["serversTransport"] = json!(name);
    }
    http["services"][&name]["loadBalancer"] = balancer;
}

/// Adds a route to both entry points, so that a path leads to the same app with and without TLS.
fn add_http_routers(http: &mut Value, rule: &Rule, condition: &str, resolver: Option<&str>) {
    let name = rule.key.to_string();
    let router =
        |entry: &str| json!({ "entryPoints": [entry], "rule": condition, "service": name });
    let mut plain = router("web");
    if rule.protocol == RouteProtocol::Https {
        plain["middlewares"] = json!([REDIRECT]);
    }
    let mut secure = router("websecure");
    secure["tls"] = match resolver {
        Some(resolver) if rule.protocol.uses_tls() => json!({ "certResolver": resolver }),
        _ => json!({}),
    };
    http["routers"][&name] = plain;
    http["routers"][format!("tls:{name}")] = secure;
}

fn add_tcp(tcp: &mut Value, port: u16, backends: &[String]) {
    let name = format!("tcp-{port}");
    tcp["routers"][&name] =
        json!({ "entryPoints": [name], "rule": "HostSNI(`*`)", "service": name });
    tcp["services"][&name]["loadBalancer"]["servers"] =
        backends.iter().map(|backend| json!({ "address": backend })).collect();
}
