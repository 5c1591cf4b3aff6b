//! The reasons for refusing a message.

use std::io;
use std::net::{IpAddr, SocketAddr};

use axum::BoxError;
use axum::response::{IntoResponse, Response};
use http::{Extensions, StatusCode};
use mezzo_access::{SocketAddresses, may_log_refusal};
use mezzo_http_server::{BodyError, BudgetExhausted};
use mezzo_proto::DecodeError;

use crate::Upid;

/// Maximum length of a logged reason, which can quote the sender's data.
const REASON_BYTES_MAX: usize = 1024;

/// The reason why a v0 message was refused.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "the v0 protocol is off, because this server requires TLS or authentication; --allow-v0 enables it"
    )]
    Disabled,
    #[error("this master is not the leader; give the driver a zk:// URL or the leader's address")]
    NotLeader,
    #[error("v0 messages need HTTP/1.1")]
    Transport,
    #[error("invalid UPID '{0}': must be ID@IP:PORT with an IPv4 address")]
    Upid(String),
    #[error("unknown receiver '{0}': schedulers send to a master, and executors to an agent")]
    Receiver(String),
    #[error("unknown message '{0}'; use a driver of Mesos 0.24 or later")]
    UnknownMessage(String),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Malformed(#[from] DecodeError),
    #[error(transparent)]
    Memory(#[from] BudgetExhausted),
    #[error(
        "too many connections to v0 drivers are open; stop unused drivers, or raise the open file limit"
    )]
    TooManyLinks,
    #[error(
        "could not send to {upid} at {address}: {cause}; check the driver's LIBPROCESS_IP, LIBPROCESS_PORT and firewall"
    )]
    Unreachable { upid: Upid, address: SocketAddr, cause: io::Error },
    #[error("{0} is not the IP address of the driver that the message names")]
    ForeignAddress(IpAddr),
    #[error("the sender has not begun to authenticate, or took too long")]
    NoChallenge,
    #[error("CRAM-MD5 failed for principal '{0}': the principal or secret is wrong")]
    WrongSecret(String),
    #[error(
        "CRAM-MD5 cannot use the hashed secret of principal '{0}'; put the plain secret into the master's --credentials"
    )]
    HashedSecret(String),
    #[error(
        "Framework is not authenticated: give the driver a credential that is listed in the master's --credentials"
    )]
    Unauthenticated,
    #[error("Framework failed over")]
    FailedOver,
    #[error(
        "Framework disconnected: the master restarted or lost its connection to the driver; start a new driver with the same framework id"
    )]
    NotSubscribed,
    #[error("the agent does not run the executor that the message names")]
    UnknownExecutor,
    #[error("missing or invalid executor token; send to the executor's own MESOS_SLAVE_PID")]
    Token,
    /// The master or agent refused the translated call.
    #[error("{0}")]
    Refused(BoxError),
    /// The master or agent cannot take the translated call now.
    #[error("{0}")]
    Unavailable(BoxError),
}

impl Error {
    /// Logs the refusal of the request with these extensions, and returns the response.
    pub fn respond(self, extensions: &Extensions) -> Response {
        self.log(extensions.get::<SocketAddresses>().map(|addresses| addresses.peer.ip()));
        let status = match &self {
            Error::Disabled | Error::ForeignAddress(_) | Error::Token => StatusCode::FORBIDDEN,
            Error::Transport | Error::Upid(_) | Error::Malformed(_) => StatusCode::BAD_REQUEST,
            Error::Receiver(_) => StatusCode::NOT_FOUND,
            Error::Body(error) => error.status(),
            // As in Mesos, the status only confirms the delivery. mesos-go reports any other status
            // as a fatal error.
            _ => return StatusCode::ACCEPTED.into_response(),
        };
        (status, self.reason() + "\n").into_response()
    }

    pub(crate) fn log(&self, peer: Option<IpAddr>) {
        let reason = self.reason();
        if may_log_refusal(None, reason.len()) {
            tracing::warn!(
                peer = peer.map(tracing::field::display),
                reason,
                "refused a v0 message"
            );
        }
    }

    pub(crate) fn reason(&self) -> String {
        let reason = self.to_string();
        reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned()
    }
}
