//! The description of a route.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use http::uri::Authority;

use crate::path;

/// The traffic that a route serves.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RouteKey {
    /// Requests for a host and a path. The longest prefix of whole segments wins.
    Http {
        /// Host name in lower case, without port and trailing dot.
        host: String,
        /// `/`, or a prefix without trailing slash, such as `/api`.
        path: String,
    },
    /// TLS connections with a server name. The backend performs the handshake.
    Tls {
        /// Host name in lower case, without trailing dot.
        host: String,
    },
    /// Connections to a TCP port.
    Tcp {
        /// The port in [`Protocol::Tcp`](crate::Protocol::Tcp).
        port: u16,
    },
}

/// The destination of a route's traffic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The holder of the shares towards which the route's requests count.
    pub owner: Owner,
    /// Addresses as `HOST:PORT`. Without backends, requests get 503, unless the route holds them.
    pub backends: Vec<String>,
    /// The backends that get requests only if no other backend accepts connections.
    pub unconfirmed: BTreeSet<String>,
    /// Redirects plain requests to HTTPS.
    pub requires_tls: bool,
    /// Uses HTTP/2 without TLS towards the backends.
    pub is_grpc: bool,
    /// Replaces [`Limits::response`](crate::Limits::response), and raises
    /// [`Limits::idle`](crate::Limits::idle). For TCP, it is the allowed time without traffic. gRPC
    /// and TCP routes have no time limit by default.
    pub timeout: Option<Duration>,
    /// Holds the HTTP requests that no backend accepts, for up to the time that a response may
    /// take.
    pub on_demand: Option<OnDemand>,
    /// True if a backend may leave before its successor joins, and may join before it listens. The
    /// router then holds the requests and connections that no backend accepts, for up to 30 s. It
    /// also probes each new backend of a host.
    pub listens_late: bool,
}

/// The app of a route. All routes of an app have one share of the requests in progress, within the
/// share of their role.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Owner {
    /// The app's top-level role.
    pub role: Arc<str>,
    /// The app's id, which is unique among all roles.
    pub app: Arc<str>,
}

/// The settings of a route whose backends start when requests arrive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OnDemand {
    /// The explanation for a client whose request has waited in vain for a backend.
    pub reason: &'static str,
}

/// The reason why a route is refused.
#[derive(Debug, thiserror::Error)]
pub enum InvalidRoute {
    /// No request can have this host name.
    #[error("invalid host '{0}': must be a host name in lower case, without a port")]
    Host(String),
    /// No request can match this path.
    #[error("invalid path '{0}': must look like /api/v1, without escapes, dot segments or a query")]
    Path(String),
    /// The address is malformed.
    #[error("invalid backend '{0}': must be HOST:PORT")]
    Backend(String),
}

impl RouteKey {
    /// Returns the normalized key of an HTTP route. An empty path stands for the whole host.
    pub fn http(host: &str, path: &str) -> Self {
        RouteKey::Http { host: normalize_host(host), path: format!("/{}", path.trim_matches('/')) }
    }

    pub(crate) fn validate(&self) -> Result<(), InvalidRoute> {
        let RouteKey::Http { host, path } = self else { return Ok(()) };
        if !host.parse::<Authority>().is_ok_and(|parsed| normalize_host(parsed.host()) == *host) {
            return Err(InvalidRoute::Host(host.clone()));
        }
        let is_normal = path::lookup_key(host.clone(), path)
            .is_ok_and(|key| key == self.to_string().as_bytes());
        if !is_normal || path.contains(['?', '#']) {
            return Err(InvalidRoute::Path(path.clone()));
        }
        Ok(())
    }
}

impl fmt::Display for RouteKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RouteKey::Http { host, path } => {
                write!(formatter, "{host}{}", path.trim_end_matches('/'))
            }
            RouteKey::Tls { host } => write!(formatter, "tls://{host}"),
            RouteKey::Tcp { port } => write!(formatter, ":{port}"),
        }
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} (role {})", self.app, self.role)
    }
}

impl Route {
    pub(crate) fn addresses(&self) -> Result<Vec<Authority>, InvalidRoute> {
        let parse = |text: &String| {
            let address = text.parse::<Authority>().ok().filter(|address| address.port().is_some());
            address.ok_or_else(|| InvalidRoute::Backend(text.clone()))
        };
        self.backends.iter().map(parse).collect()
    }
}

pub(crate) fn normalize_host(host: &str) -> String {
    host.trim_end_matches('.').to_ascii_lowercase()
}
