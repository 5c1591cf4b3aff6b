//! Errors, and their HTTP statuses.

use std::error::Error;

use hyper::StatusCode;
use mezzo_discovery::DetectError;

pub(super) type Cause = Box<dyn Error + Send + Sync>;

/// The reason why the proxy refuses a request, or cannot get its response.
#[derive(Debug, thiserror::Error)]
pub(super) enum UiError {
    #[error("this server answers only at the address in the link that `mezzo ui` printed")]
    OtherHost,
    #[error("refused a request that a web page of another site may have sent")]
    OtherSite,
    #[error("`mezzo ui` forwards only the requests of the web interface")]
    NotForwarded,
    #[error("this browser is not logged in; open the link that `mezzo ui` printed")]
    NotAdmitted,
    #[error("this link has expired or was already used; `mezzo ui` prints a new link")]
    TicketInvalid,
    #[error("could not find the masters")]
    Undetected(#[from] DetectError),
    #[error("no master is known; check --master")]
    NoMaster,
    #[error("could not reach the master at {address}")]
    Unreachable { address: String, source: Cause },
    #[error("the master answered {status}: {message}")]
    Refused { status: StatusCode, message: String },
    #[error("could not read the master's response")]
    Unreadable(#[source] Cause),
    #[error("could not build the request or its response")]
    Malformed(#[from] hyper::http::Error),
}

impl UiError {
    /// Returns the HTTP status. The page takes 401 for the end of its login, and retries after
    /// other failures.
    pub(super) fn status(&self) -> StatusCode {
        match self {
            Self::OtherHost | Self::OtherSite => StatusCode::FORBIDDEN,
            Self::NotForwarded => StatusCode::NOT_FOUND,
            Self::NotAdmitted | Self::TicketInvalid => StatusCode::UNAUTHORIZED,
            Self::Refused { status, .. } => *status,
            Self::Malformed(_) => StatusCode::BAD_REQUEST,
            Self::Undetected(_)
            | Self::NoMaster
            | Self::Unreachable { .. }
            | Self::Unreadable(_) => StatusCode::BAD_GATEWAY,
        }
    }
}
