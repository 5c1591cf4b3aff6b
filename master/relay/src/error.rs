//! Errors, and their HTTP and gRPC forms.

use std::error::Error;

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::CONTENT_TYPE;
use mezzo_access::{SchedulerKind, ServerKind};
use mezzo_telemetry::chain;
use serde::Serialize;
use tonic::{Code, Status};

pub(crate) type Cause = Box<dyn Error + Send + Sync>;

/// The failure of a login or of a relayed request.
#[derive(Debug, thiserror::Error)]
pub enum RelayError {
    #[error("the session has ended; log in again")]
    SessionEnded,
    #[error("this login link has expired or was already used; `mezzo ui` prints a new link")]
    TicketInvalid,
    #[error("the cluster has too many sessions; try again later")]
    TooManySessions,
    #[error("the master relays too many requests; close a log or a download, and try again")]
    TooManyRequests,
    #[error("the master does not relay this method and path")]
    UnknownEndpoint,
    #[error("the request lacks '{0}'")]
    Missing(&'static str),
    #[error("the request cannot be relayed: {0}")]
    Malformed(#[from] http::Error),
    #[error("agent '{0}' is not connected to the leading master; `mezzo agents` shows its state")]
    AgentDisconnected(String),
    #[error("{}", .0.message())]
    Agent(#[from] Status),
    #[error("no {0} is registered with the master; start it with `mezzo {command}`", command = .0.command)]
    NoScheduler(&'static SchedulerKind),
    #[error(
        "the master cannot verify that {1} is the {0}; give the scheduler a certificate \
         (`mezzo certs {name}`), or a credential for the principal '{name}'",
        name = .0.name
    )]
    UntrustedScheduler(&'static SchedulerKind, String),
    #[error("the server at {1} is not the leading {0}; try again after the scheduler has started")]
    NotScheduler(&'static SchedulerKind, String),
    #[error("the master could not reach the {server} at {address}: {}", chain(&**.cause))]
    Unreachable { server: ServerKind, address: String, cause: Cause },
    #[error("no master leads; try again, or check that a majority of the masters is running")]
    NoLeader,
    #[error("the leading master changed; check whether the request took effect")]
    Interrupted,
    #[error("could not use the masters' store: {0}")]
    Store(Cause),
    #[error("invalid parameters: {0}")]
    Parameters(serde_json::Error),
    #[error("the master does not know this task")]
    UnknownTask,
    #[error("{message}")]
    Scheduler { status: StatusCode, message: String },
    #[error("the master lost its connection to the scheduler: {0}")]
    SchedulerLost(std::io::Error),
    #[error("the master could not read the response: {0}")]
    Unreadable(Cause),
}

impl RelayError {
    pub(crate) fn unreachable(server: ServerKind, address: &str, cause: impl Into<Cause>) -> Self {
        Self::Unreachable { server, address: address.to_owned(), cause: cause.into() }
    }

    pub(crate) fn unreadable(cause: impl Into<Cause>) -> Self {
        Self::Unreadable(cause.into())
    }

    /// Returns the HTTP status. It is 401 only if a new login helps, and 503 if a later attempt may
    /// succeed.
    pub fn status(&self) -> StatusCode {
        match self {
            Self::SessionEnded | Self::TicketInvalid => StatusCode::UNAUTHORIZED,
            Self::Scheduler { status, .. } => *status,
            Self::UnknownEndpoint | Self::UnknownTask => StatusCode::NOT_FOUND,
            Self::Missing(_) | Self::Malformed(_) | Self::Parameters(_) => StatusCode::BAD_REQUEST,
            Self::Agent(status) => match status.code() {
                Code::InvalidArgument => StatusCode::BAD_REQUEST,
                Code::Unauthenticated | Code::PermissionDenied => StatusCode::FORBIDDEN,
                Code::NotFound => StatusCode::NOT_FOUND,
                Code::FailedPrecondition => StatusCode::CONFLICT,
                Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            },
            _ => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    pub(crate) fn into_grpc(self) -> Status {
        match self.status() {
            StatusCode::BAD_REQUEST => Status::invalid_argument(self.to_string()),
            _ => Status::unavailable(self.to_string()),
        }
    }
}

impl IntoResponse for RelayError {
    fn into_response(self) -> Response {
        let body = serde_json::json!({ "message": self.to_string() });
        (self.status(), json_response(&body)).into_response()
    }
}

pub(crate) fn json_response(body: &impl Serialize) -> Response {
    let text = serde_json::to_string(body).expect("the keys of all answers are texts");
    ([(CONTENT_TYPE, "application/json")], text).into_response()
}
