//! Routes: the addresses under which the routers publish the ports of an app.
//!
//! A route needs a host port, unless the app has only CNI networks and no custom executor. A route
//! that an update keeps also keeps its certificate and its timeout.

use std::fmt;
use std::str::FromStr;

use mezzo_router_protocol::{RouteKey, RouteProtocol};
use mezzo_types::SecretName;
use serde::{Deserialize, Deserializer, Serialize};

use crate::Seconds;

/// Maximum number of routes of an app. The router lists each instance once per route.
pub const ROUTES_MAX: usize = 64;
/// Maximum length of a route's path, which also appears in the routers' metrics.
pub(crate) const PATH_BYTES_MAX: usize = 256;

/// An address whose traffic the routers forward to a port of the app. A definition may also give a
/// host name, or a URL such as `https://shop.example.org/api` or `tcp://:5432?portIndex=1`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Route {
    /// Host name in lowercase, without a port. Empty for a TCP route.
    pub host: String,
    /// Position of the target in [`App::ports`](crate::App::ports).
    pub port_index: usize,
    #[serde(skip_serializing_if = "RouteProtocol::is_http")]
    #[cfg_attr(test, ts(as = "Option<crate::typescript::RouteProtocol>", optional))]
    pub protocol: RouteProtocol,
    /// Prefix of whole segments, such as `/api`. Empty for all paths.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub path: String,
    /// Port on which the routers listen. Set exactly for a TCP route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// Name of the secret with the certificate and its key. `None` for a certificate from ACME.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "deserialize_certificate")]
    pub certificate: Option<String>,
    /// Time for which a request may make no progress. `None` for the router's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Seconds>,
    /// True for a route from `mezzo app apply --route`, which later applies of the Compose file
    /// keep.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub remembered: bool,
}

impl Route {
    /// Returns a route from the routers' TCP port `port` to the app's port at `port_index`.
    pub fn tcp(port: u16, port_index: usize) -> Route {
        Route { protocol: RouteProtocol::Tcp, port: Some(port), port_index, ..Route::default() }
    }

    /// Returns whether both routes have one host and path, or one TCP port, in any protocols.
    pub fn has_address_of(&self, other: &Route) -> bool {
        (&self.host, &self.path, self.port) == (&other.host, &other.path, other.port)
    }

    /// Returns the traffic that the route matches.
    pub fn key(&self) -> RouteKey {
        match self.port {
            Some(port) => RouteKey::Tcp { port },
            None if self.protocol == RouteProtocol::Tls => {
                RouteKey::Tls { server_name: self.host.clone() }
            }
            None => RouteKey::Http { host: self.host.clone(), path: self.path.clone() },
        }
    }
}

/// Writes the URL, without the index of the app's port.
impl fmt::Display for Route {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.protocol.scheme();
        match self.port {
            Some(port) => write!(formatter, "{scheme}://:{port}"),
            None => write!(formatter, "{scheme}://{}{}", self.host, self.path),
        }
    }
}

/// Returns the canonical spelling of a reference to a secret: `tls@1` for `/tls@001`. Only that
/// spelling has a bounded length. An invalid reference stays unchanged, for the validation to
/// report.
pub fn canonical_reference(text: &str) -> String {
    text.parse::<SecretName>().map_or_else(|_| text.to_owned(), |name| name.to_string())
}

fn deserialize_certificate<'de, D: Deserializer<'de>>(
    source: D,
) -> Result<Option<String>, D::Error> {
    Ok(Option::<String>::deserialize(source)?.as_deref().map(canonical_reference))
}

/// Returns whether `path` is empty, or a prefix that needs no escaping in a URL or in a rule for
/// Traefik.
pub(crate) fn is_route_path(path: &str) -> bool {
    let is_segment = |segment: &str| {
        !matches!(segment, "" | "." | "..")
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
    };
    let mut segments = path.split('/');
    path.len() <= PATH_BYTES_MAX && segments.next() == Some("") && segments.all(is_segment)
}

/// A text that is not the URL of a [`Route`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteUrlError {
    #[error("unknown scheme '{0}': use http, https, grpc, tls or tcp")]
    Scheme(String),
    #[error("invalid TCP route '{0}': use the form tcp://:5432, with a port and without a host")]
    Tcp(String),
    #[error(
        "'{0}' must not have a port, because all hosts share the routers' ports; for a TCP route, use tcp://:PORT"
    )]
    Port(String),
    #[error("unknown query '{0}': only portIndex=NUMBER may follow the '?'")]
    Query(String),
}

/// Splits a URL. The validation of the app checks the host and the path.
impl FromStr for Route {
    type Err = RouteUrlError;

    fn from_str(text: &str) -> Result<Route, RouteUrlError> {
        let (url, query) = text.split_once('?').unwrap_or((text, "portIndex=0"));
        let port_index = query.strip_prefix("portIndex=").and_then(|index| index.parse().ok());
        let port_index = port_index.ok_or_else(|| RouteUrlError::Query(query.to_owned()))?;

        let (scheme, address) = url.split_once("://").unwrap_or(("http", url));
        let protocol = match scheme.to_ascii_lowercase().as_str() {
            "http" => RouteProtocol::Http,
            "https" => RouteProtocol::Https,
            "grpc" => RouteProtocol::Grpc,
            "tls" => RouteProtocol::Tls,
            "tcp" => {
                let port = address.strip_prefix(':').and_then(|port| port.parse().ok());
                let port = port.ok_or_else(|| RouteUrlError::Tcp(url.to_owned()))?;
                return Ok(Route::tcp(port, port_index));
            }
            _ => return Err(RouteUrlError::Scheme(scheme.to_owned())),
        };

        let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
        if host.contains(':') {
            return Err(RouteUrlError::Port(host.to_owned()));
        }

        let path = path.trim_end_matches('/').to_owned();
        Ok(Route {
            host: host.to_ascii_lowercase(),
            port_index,
            protocol,
            path,
            ..Route::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_urls() {
        for (text, url, port_index) in [
            ("Web.test", "http://web.test", 0),
            ("web.test/", "http://web.test", 0),
            ("HTTPS://web.test/Api/v1/", "https://web.test/Api/v1", 0),
            ("grpc://api.test?portIndex=2", "grpc://api.test", 2),
            ("tls://web.test", "tls://web.test", 0),
            ("tcp://:5432?portIndex=1", "tcp://:5432", 1),
        ] {
            let route: Route = text.parse().expect(text);
            assert_eq!((route.to_string().as_str(), route.port_index), (url, port_index));
        }
    }

    #[test]
    fn rejects_parts_of_urls_that_would_have_no_effect() {
        for text in ["udp://:53", "tcp://db:1", "tcp://:1/a", "tcp://", "web:8080", "web?a=1"] {
            assert!(text.parse::<Route>().is_err(), "{text}");
        }
    }

    #[test]
    fn reads_certificate_in_canonical_spelling() {
        let stored = format!(r#"{{"host":"web","certificate":"/tls@+{:01101}"}}"#, 1);
        let route: Route = serde_json::from_str(&stored).unwrap();
        assert_eq!(route.certificate.as_deref(), Some("tls@1"));
    }

    #[test]
    fn stores_plain_route_without_default_fields() {
        let stored = serde_json::to_string(&"web".parse::<Route>().unwrap()).unwrap();
        assert_eq!(stored, r#"{"host":"web","portIndex":0}"#);
    }
}
