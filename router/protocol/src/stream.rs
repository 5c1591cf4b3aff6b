//! The endpoints stream: server-sent events with the routes and backends of apps.
//!
//! The stream begins with all apps and the event `synced`. Each later event replaces or removes one
//! app. When the stream ends, a client keeps its table, reconnects, and replaces the table at
//! `synced`. It may ignore unknown types of events. Suspects are not `ready`, but may still serve,
//! so a client should check them itself.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{AppId, CertificateUpdate, Comparison, RouteKey, RouteProtocol, Timeout};

/// Path of the stream of [`Update`]s.
pub const ENDPOINTS_PATH: &str = "/mezzo/v1/endpoints";
/// Path and query of the stream for routers, which has all apps and [`Checkpoint`]s.
pub const ROUTER_STREAM: &str = "/mezzo/v1/endpoints?router=true";

/// The line by which the leader confirms, after each renewal of its lease, that the updates so far
/// are current. It is a comment, which other load balancers ignore.
pub const CONFIRMATION: &str = ": current";

/// Interval of the empty lines that keep proxies from closing a quiet stream.
pub const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// An event of the endpoints stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase")]
pub enum Update {
    /// Replaces the endpoints of an app.
    App(Endpoints),
    Removed {
        id: AppId,
    },
    /// All apps that existed at the start of the stream have been sent.
    Synced,
    /// Asks a router to send a [`Report`](crate::Report) as soon as it has applied the updates so
    /// far.
    Checkpoint(Checkpoint),
    /// The leader's records may lack tasks, as after a restore of the masters. The current backends
    /// stay until `Verified` names their hosts.
    Recovering,
    /// The updates so far include all tasks on these hosts.
    Verified {
        hosts: BTreeSet<String>,
    },
    /// The updates so far include all tasks.
    Recovered,
    /// The app has tasks, but no definition. Its routes keep the backends that have these
    /// addresses.
    Undefined {
        id: AppId,
        addresses: BTreeSet<String>,
    },
    /// Only routers get these events, and only over TLS or loopback, because the events contain
    /// private keys.
    Tls {
        update: CertificateUpdate,
    },
    /// An event of a newer release.
    #[serde(other)]
    Unknown,
}

/// A position in the updates of one leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// A random number that identifies the leader's term.
    pub term: u64,
    pub number: u64,
}

/// The routes and instances of an app.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Endpoints {
    pub id: AppId,
    /// The app's top-level role, which has a share of each router.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The backends by host name, only of the HTTP routes without a path. Other load balancers read
    /// this field.
    pub routes: BTreeMap<String, Vec<String>>,
    /// The routes of all kinds but TLS.
    pub rules: Vec<Rule>,
    /// The TLS routes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub passthrough: Vec<Rule>,
    /// The backends whose agents do not answer.
    #[serde(default)]
    pub suspects: BTreeSet<String>,
    /// The backends that should get requests only if no other backend can take them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unconfirmed: BTreeSet<String>,
    /// Set if the app may sleep, also while it is awake. Routers then hold the requests that no
    /// backend accepts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wake: Option<WakeState>,
    /// True if an instance may stop before its successor starts, and may be a backend before it
    /// listens. Routers then hold the requests that no backend accepts, for a short time.
    #[serde(default, rename = "listensLate", skip_serializing_if = "std::ops::Not::not")]
    pub listens_late: bool,
    /// The addresses of a held app's tasks that are newer than its definition. Routers keep the
    /// routes that they have for these addresses.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub strays: BTreeSet<String>,
    /// Set while the app's newest release is judged by its responses. Only routers get this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comparison: Option<Comparison>,
    pub instances: Vec<Endpoint>,
}

/// The prospects of a request that waits for an instance. Routers show them to the public, so they
/// have no details.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum WakeState {
    /// No agent has room for an instance, the quota is used up, or launches are off.
    NoCapacity,
    /// The latest instance has failed.
    Failing,
    /// No obstacle is known. Also stands for the states of newer releases.
    #[default]
    #[serde(other)]
    Starting,
}

impl Endpoints {
    /// Describes an app with these routes, and without a role, suspects or instances.
    pub fn new(id: AppId, rules: Vec<Rule>) -> Endpoints {
        let mut routes = BTreeMap::new();
        for rule in &rules {
            if let RouteKey::Http { host, path } = &rule.key
                && path.is_empty()
                && rule.protocol == RouteProtocol::Http
            {
                routes.insert(host.clone(), rule.backends.clone());
            }
        }

        let (passthrough, rules) =
            rules.into_iter().partition(|rule| rule.protocol == RouteProtocol::Tls);
        Endpoints {
            id,
            role: None,
            routes,
            rules,
            passthrough,
            suspects: BTreeSet::new(),
            unconfirmed: BTreeSet::new(),
            wake: None,
            listens_late: false,
            strays: BTreeSet::new(),
            comparison: None,
            instances: Vec::new(),
        }
    }
}

/// A route with its backends.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rule {
    #[serde(flatten)]
    pub key: RouteKey,
    pub protocol: RouteProtocol,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Timeout>,
    /// The `host:port` of the ready and the suspect instances.
    pub backends: Vec<String>,
}

/// An instance of an app.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Endpoint {
    pub task_id: String,
    /// `host:port` for each port of the app; `None` while the container has no address, and for a
    /// port that is not open on the agent's address.
    pub addresses: Vec<Option<String>>,
    pub healthy: Option<bool>,
    pub ready: bool,
    #[serde(default)]
    pub suspect: bool,
    pub draining: bool,
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn http(host: &str, path: &str) -> RouteKey {
        RouteKey::Http { host: host.to_owned(), path: path.to_owned() }
    }

    fn rule(protocol: RouteProtocol, key: RouteKey) -> Rule {
        Rule { key, protocol, timeout: None, backends: vec!["a:1".to_owned()] }
    }

    #[test]
    fn accepts_unknown_events_of_newer_leaders() {
        assert!(matches!(from_value(json!({ "type": "new", "id": 1 })), Ok(Update::Unknown)));
    }

    #[test]
    fn routes_lists_only_plain_routes_of_whole_hosts() {
        let rules = vec![
            rule(RouteProtocol::Http, http("web", "")),
            rule(RouteProtocol::Http, http("api", "/v1")),
            rule(RouteProtocol::Https, http("shop", "")),
            rule(RouteProtocol::Grpc, http("rpc", "")),
            rule(RouteProtocol::Tls, RouteKey::Tls { server_name: "web".to_owned() }),
            rule(RouteProtocol::Tcp, RouteKey::Tcp { port: 1 }),
        ];

        let update = Update::App(Endpoints::new("/web".into(), rules));
        assert_eq!(json!(update)["routes"], json!({ "web": ["a:1"] }));
        assert!(!json!(update)["rules"].to_string().contains("tls"));
        assert_eq!(from_value::<Update>(json!(update)).unwrap(), update);
    }
}
