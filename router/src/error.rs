//! The ways in which a request fails.

use http::StatusCode;

use crate::limits::HEADERS_MAX;

/// The reason why the router answers or aborts a request itself. Clients see the text, so it names
/// no backend.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum ProxyError {
    #[error("the request needs a path and exactly one valid Host header")]
    BadRequest,
    #[error("the path must not contain the segments '.' or '..'")]
    DotSegment,
    #[error("the path must not start with two slashes")]
    DoubleSlash,
    #[error("the request has more than {HEADERS_MAX} headers and cookies")]
    TooManyHeaders,
    #[error("the only supported Transfer-Encoding is 'chunked'")]
    TransferCoding,
    #[error("the client sent a malformed body or closed the connection early")]
    Incomplete,
    #[error("the body of the request did not arrive in time")]
    SlowClient,
    #[error("this address has too many requests in progress")]
    TooManyRequests,
    #[error("no app has a route for this host name and path")]
    NoRoute,
    #[error("this host needs a TLS connection of its own")]
    Misdirected,
    #[error("the app has no ready instance")]
    NoBackend,
    #[error("the app did not start in time: {0}")]
    NotStarted(&'static str),
    #[error("the app has too many requests in progress")]
    Overloaded,
    #[error("the router could not connect to any instance of the app")]
    Unreachable,
    #[error("the app did not send a valid response")]
    Backend,
    #[error("the app did not complete its response")]
    Truncated,
    #[error("the app did not respond in time")]
    Timeout,
}

impl ProxyError {
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Self::BadRequest
            | Self::DotSegment
            | Self::DoubleSlash
            | Self::TransferCoding
            | Self::Incomplete => StatusCode::BAD_REQUEST,
            Self::TooManyHeaders => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            Self::SlowClient => StatusCode::REQUEST_TIMEOUT,
            Self::TooManyRequests => StatusCode::TOO_MANY_REQUESTS,
            Self::NoRoute => StatusCode::NOT_FOUND,
            Self::Misdirected => StatusCode::MISDIRECTED_REQUEST,
            Self::NoBackend | Self::NotStarted(_) | Self::Overloaded => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::Unreachable | Self::Backend | Self::Truncated => StatusCode::BAD_GATEWAY,
            Self::Timeout => StatusCode::GATEWAY_TIMEOUT,
        }
    }
}
