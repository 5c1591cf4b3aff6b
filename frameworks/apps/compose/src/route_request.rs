//! The value of `--route` and `--route-rm`.

use std::num::NonZeroU16;
use std::str::FromStr;

use mezzo_apps_model::routing::ProjectDomain;
use mezzo_apps_model::{Route, RouteProtocol, RouteUrlError};

use crate::label::label;

/// A route as `SERVICE[:PORT][=URL]`.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteRequest {
    pub(crate) service: String,
    /// The port in the container.
    pub(crate) port: Option<u16>,
    pub(crate) url: Option<Route>,
}

/// A text that is not a [`RouteRequest`].
#[derive(Debug, thiserror::Error)]
pub enum RouteRequestError {
    #[error("must be SERVICE[:PORT][=URL], for example web=https://shop.example.org")]
    Syntax,
    #[error(transparent)]
    Url(#[from] RouteUrlError),
}

impl RouteRequest {
    /// Returns the URL, or else the service's address in the project's domain.
    pub(crate) fn address(&self, domain: Option<&ProjectDomain>) -> Option<Route> {
        if self.url.is_some() {
            return self.url.clone();
        }

        let ProjectDomain { name, has_certificates } = domain?;
        let protocol = if *has_certificates { RouteProtocol::Https } else { RouteProtocol::Http };
        Some(Route {
            host: format!("{}.{name}", label(&self.service)),
            protocol,
            ..Route::default()
        })
    }
}

impl FromStr for RouteRequest {
    type Err = RouteRequestError;

    fn from_str(text: &str) -> Result<RouteRequest, RouteRequestError> {
        let (target, url) = split(text, '=');
        let (service, port) = split(target, ':');
        // The port takes the place of a URL's `?portIndex`.
        if service.is_empty() || url.is_some_and(|url| url.is_empty() || url.contains('?')) {
            return Err(RouteRequestError::Syntax);
        }

        let port = port.map(str::parse::<NonZeroU16>).transpose();
        Ok(RouteRequest {
            service: service.to_owned(),
            port: port.map_err(|_| RouteRequestError::Syntax)?.map(NonZeroU16::get),
            url: url.map(str::parse::<Route>).transpose()?,
        })
    }
}

fn split(text: &str, separator: char) -> (&str, Option<&str>) {
    text.split_once(separator).map_or((text, None), |(first, rest)| (first, Some(rest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_url_without_service_and_invalid_parts() {
        for text in ["", "https://a.test", "web:0", "web=", "web=a?portIndex=1", "web=udp://:53"] {
            assert!(text.parse::<RouteRequest>().is_err(), "{text}");
        }
    }
}
