//! Errors that stop the scheduler or end its leadership, and refusals of requests.

use std::net::{IpAddr, SocketAddr};

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::CONTENT_TYPE;
use mezzo_access::{AcceptorError, IdentityError, SecretFileError};
use mezzo_authorization::AccessDenied;
use mezzo_sdk::state::StateError;
use mezzo_sdk::{ConnectError, SubscriptionEnd};

/// Reason why a scheduler could not start or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum ShellError {
    #[error(
        "refusing to listen on {0} without authentication, because any caller could start tasks; \
         set --http-credentials or --tls-ca, listen on 127.0.0.1, or pass --insecure if the \
         network is trusted"
    )]
    NotLoopback(IpAddr),
    #[error(
        "refusing to serve without authentication, because every user and task on this machine \
         could start tasks with the scheduler's credential; set --http-credentials, --jwt-keys or \
         --tls-ca, or pass --insecure"
    )]
    SharedCredential,
    #[error("clients cannot connect to {0}; set --hostname to a name or address of this machine")]
    NoHostname(IpAddr),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Credentials(#[from] SecretFileError),
    #[error(transparent)]
    Tls(#[from] AcceptorError),
    #[error(transparent)]
    Enrollment(#[from] mezzo_enrollment::EnrollmentError),
    #[error("could not listen on {address}: {}", mezzo_access::listen_advice(.source, .flag))]
    Listen {
        address: SocketAddr,
        flag: &'static str,
        #[source]
        source: std::io::Error,
    },
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Subscription(#[from] SubscriptionEnd),
    #[error("could not use the scheduler's state on the masters")]
    State(#[from] StateError),
    #[error("could not read the stored state")]
    Restore(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Reason why a request did not reach a handler, or got no answer from it.
#[derive(Debug, thiserror::Error)]
pub enum DispatchError {
    #[error(transparent)]
    Denied(#[from] AccessDenied),
    #[error(
        "the scheduler does not know this caller; log in as a principal of its --http-credentials"
    )]
    UnknownCaller,
    #[error("no copy of the scheduler leads; try again, or check that a master leads")]
    NoLeader,
    #[error("the scheduler cannot reach a leading master; tasks keep running, try again later")]
    NoMaster,
    #[error(
        "the scheduler or its master lost the leadership; check whether the request took effect"
    )]
    Interrupted,
    #[error("the scheduler refuses the request, because the leading master's disk is full: {0}")]
    DiskFull(String),
    #[error("the leading master's disk became full, so check whether the request took effect: {0}")]
    InterruptedByFullDisk(String),
    #[error("could not forward the request to the leading scheduler: {0}")]
    Forward(std::io::Error),
    #[error("invalid {name}={value}: must be {expected}")]
    Parameter { name: &'static str, value: String, expected: &'static str },
    #[error("could not build the response; see the scheduler's log")]
    Internal,
}

impl DispatchError {
    /// Returns whether the request may have taken effect.
    pub fn is_interruption(&self) -> bool {
        matches!(self, Self::Interrupted | Self::InterruptedByFullDisk(_))
    }

    pub fn status(&self) -> StatusCode {
        match self {
            Self::Denied(_) | Self::UnknownCaller => StatusCode::FORBIDDEN,
            Self::NoLeader
            | Self::NoMaster
            | Self::Interrupted
            | Self::DiskFull(_)
            | Self::InterruptedByFullDisk(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Parameter { .. } => StatusCode::BAD_REQUEST,
            Self::Forward(_) => StatusCode::BAD_GATEWAY,
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

impl IntoResponse for DispatchError {
    fn into_response(self) -> Response {
        refusal(self.status(), &self)
    }
}

/// Returns a response with the body `{"message": …}`.
pub fn refusal(status: StatusCode, error: &dyn std::error::Error) -> Response {
    let body = serde_json::json!({ "message": error.to_string() });
    (status, [(CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}
