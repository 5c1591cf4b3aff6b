//! The protocol of a route, and the traffic that it matches.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The protocol of a route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RouteProtocol {
    #[default]
    Http,
    /// Requests without TLS are redirected.
    Https,
    /// HTTP/2 with or without TLS. The app gets HTTP/2 without TLS.
    Grpc,
    /// The routers choose the app by the server name, and the app performs the handshake.
    Tls,
    Tcp,
}

impl RouteProtocol {
    /// Returns the scheme of a route's URL.
    pub fn scheme(self) -> &'static str {
        match self {
            RouteProtocol::Http => "http",
            RouteProtocol::Https => "https",
            RouteProtocol::Grpc => "grpc",
            RouteProtocol::Tls => "tls",
            RouteProtocol::Tcp => "tcp",
        }
    }

    /// Returns whether the route's host should get a certificate.
    pub fn uses_tls(self) -> bool {
        matches!(self, RouteProtocol::Https | RouteProtocol::Grpc)
    }

    /// Returns whether the routers see HTTP requests, and do not only copy bytes.
    pub fn has_requests(self) -> bool {
        !matches!(self, RouteProtocol::Tls | RouteProtocol::Tcp)
    }

    /// Returns whether this is the default, which definitions leave out.
    pub fn is_http(&self) -> bool {
        *self == RouteProtocol::Http
    }
}

/// The traffic that a route matches. Apps whose routes have the same key share that traffic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum RouteKey {
    /// Requests of HTTP, HTTPS and gRPC. `path` is empty for the whole host.
    Http {
        host: String,
        path: String,
    },
    Tls {
        #[serde(rename = "serverName")]
        server_name: String,
    },
    Tcp {
        port: u16,
    },
}

impl fmt::Display for RouteKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RouteKey::Http { host, path } => write!(formatter, "{host}{path}"),
            RouteKey::Tls { server_name } => write!(formatter, "tls://{server_name}"),
            RouteKey::Tcp { port } => write!(formatter, ":{port}"),
        }
    }
}
