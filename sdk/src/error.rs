//! Error types, one for each group of operations.

use std::path::PathBuf;

use mezzo_access::ErrorCode;
pub use mezzo_access::ServerKind;
use mezzo_types::MesosPhrase;

use crate::transport::Transport;

/// A connection could not be made.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The address is invalid.
    #[error("invalid {server} address {address:?}: {problem}")]
    Address {
        /// The kind of server.
        server: ServerKind,
        /// The address as given.
        address: String,
        /// The rule that the address breaks.
        problem: String,
    },

    /// The file with the address cannot be read.
    #[error("could not read the {server} address from {}", .path.display())]
    File {
        /// The kind of server.
        server: ServerKind,
        /// Path of the file that should contain the server's address.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },

    /// The lookup of the server in DNS or ZooKeeper failed.
    #[error("could not look up the address of the {server}")]
    Undetected {
        /// The kind of server.
        server: ServerKind,
        /// True if a retry may succeed.
        is_temporary: bool,
        /// The underlying DNS or ZooKeeper error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },

    /// No server accepts connections at the address.
    #[error("no {server} answers at {address}")]
    Unreachable {
        /// The kind of server.
        server: ServerKind,
        /// The server's address, `host:port`. If several servers were unreachable, their addresses,
        /// separated by commas.
        address: String,
        /// The underlying network error of the last address.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },

    /// The server's address is on this machine, but the program that listens there is not run by a
    /// trusted user. That program may be impersonating the server, so no credential was sent.
    #[error(
        "did not send the credential to {address}, because the program there might not be the real {server}"
    )]
    Untrusted {
        /// The kind of server.
        server: ServerKind,
        /// The server's address, `host:port`.
        address: String,
        /// An error that names the user who runs the listening program, and says what to do next.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },

    /// The server does not follow the expected protocol.
    #[error("the server at {address} does not behave as a Mezzo {server}: {problem}")]
    Protocol {
        /// The kind of server.
        server: ServerKind,
        /// The server's address, `host:port`.
        address: String,
        /// Description of the protocol violation.
        problem: String,
    },

    /// The server refused the subscription.
    #[error("the {server} at {address} refused the subscription with status {code}: {message}")]
    Refused {
        /// The kind of server.
        server: ServerKind,
        /// The server's address, `host:port`.
        address: String,
        /// The HTTP status code, or its equivalent over gRPC.
        code: u32,
        /// The server's error message.
        message: String,
    },

    /// The server is reachable but temporarily unavailable. A retry may succeed.
    #[error("the {server} at {address} is not ready for the subscription: {message}")]
    NotReady {
        /// The kind of server.
        server: ServerKind,
        /// The server's address, `host:port`.
        address: String,
        /// The reason: the server's error message, if it sent any.
        message: String,
        /// The cause, if the server named it over gRPC.
        error_code: Option<ErrorCode>,
    },
}

/// Collects the addresses that were unreachable during one attempt to connect, so that the final
/// error can name them all.
#[derive(Debug, Default)]
pub(crate) struct UnreachableAddresses(Vec<String>);

impl UnreachableAddresses {
    /// If `error` is `Unreachable`, records its address and replaces that address with a
    /// comma-separated list of all addresses recorded so far. Returns any other error unchanged.
    pub(crate) fn merge(&mut self, mut error: ConnectError) -> ConnectError {
        if let ConnectError::Unreachable { address, .. } = &mut error {
            if !self.0.contains(&*address) {
                self.0.push(address.clone());
            }
            *address = self.0.join(", ");
        }
        error
    }
}

impl ConnectError {
    /// Returns whether the error is temporary, so that the same attempt may succeed later.
    pub fn is_temporary(&self) -> bool {
        match self {
            ConnectError::Unreachable { .. }
            | ConnectError::Untrusted { .. }
            | ConnectError::NotReady { .. } => true,
            ConnectError::Undetected { is_temporary, .. } => *is_temporary,
            ConnectError::Address { .. }
            | ConnectError::File { .. }
            | ConnectError::Protocol { .. }
            | ConnectError::Refused { .. } => false,
        }
    }

    /// Returns whether the master has removed the framework, so that only a subscription without
    /// its id can succeed.
    pub fn is_framework_removed(&self) -> bool {
        let ConnectError::Refused { message, .. } = self else { return false };
        MesosPhrase::FrameworkRemoved.begins(message)
    }

    /// Returns the reason to end the subscription if this error is fatal.
    pub(crate) fn fatal_reason(&self) -> Option<SubscriptionEnd> {
        match self {
            ConnectError::Refused { server, code, message, .. } => Some(SubscriptionEnd::Refused {
                server: *server,
                code: *code,
                message: message.clone(),
            }),
            ConnectError::Protocol { server, problem, .. } => {
                Some(SubscriptionEnd::Protocol { server: *server, problem: problem.clone() })
            }
            _ => None,
        }
    }
}

/// A scheduler or executor call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The server refused the call.
    #[error("the {server} refused {call} with status {code}: {message}")]
    Refused {
        /// The kind of server.
        server: ServerKind,
        /// The call's name in the API.
        call: &'static str,
        /// The HTTP status code, or its equivalent over gRPC.
        code: u32,
        /// The server's error message.
        message: String,
    },

    /// The client is disconnected, or the connection broke before the response arrived. In the
    /// second case the server may have acted on the call, so reconcile after the next `Subscribed`.
    #[error("the connection to the {server} was lost before {call} was answered")]
    Disconnected {
        /// The kind of server.
        server: ServerKind,
        /// The call's name in the API.
        call: &'static str,
    },

    /// The subscription has ended; nothing can be sent any more.
    #[error("the subscription ended before {call} was answered")]
    Ended {
        /// The call's name in the API.
        call: &'static str,
    },

    /// The call is invalid and was not sent.
    #[error("the call was not sent: {call} needs {requirement}")]
    Invalid {
        /// The call's name in the API.
        call: &'static str,
        /// The requirement that the call does not meet.
        requirement: &'static str,
    },
}

/// The reason why a subscription ended permanently.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubscriptionEnd {
    /// The framework was torn down by its own call.
    #[error("the framework was torn down by its own TEARDOWN call")]
    TornDown,

    /// The server sent ERROR. A framework must stop using this id; an executor must exit.
    #[error("the {server} ended the subscription: {message}")]
    Error {
        /// The kind of server.
        server: ServerKind,
        /// The server's error message.
        message: String,
    },

    /// A new subscription after a lost connection was refused.
    #[error("the {server} refused to renew the subscription with status {code}: {message}")]
    Refused {
        /// The kind of server.
        server: ServerKind,
        /// The HTTP status code, or its equivalent over gRPC.
        code: u32,
        /// The server's error message.
        message: String,
    },

    /// The server violated the protocol.
    #[error("protocol error on the connection to the {server}: {problem}")]
    Protocol {
        /// The kind of server.
        server: ServerKind,
        /// Description of the protocol violation.
        problem: String,
    },

    /// The agent requested a shutdown, or the executor could not reconnect to it within the
    /// recovery timeout.
    #[error("the executor must shut down: {reason}")]
    Shutdown {
        /// The cause of the shutdown.
        reason: String,
    },
}

/// An operator call to a master or an agent failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OperatorError {
    /// The server refused the call.
    #[error("the {server} at {address} refused {call}: {message}{}", agent_auth_hint(*.server, *.code))]
    Refused {
        /// The kind of server.
        server: ServerKind,
        /// The server's address, `host:port`.
        address: String,
        /// The call's name in the API.
        call: String,
        /// The HTTP status code, or its equivalent over gRPC.
        code: u16,
        /// The server's error message.
        message: String,
    },

    /// A stream has ended because a part of the file or output is missing.
    #[error("{message}")]
    DataLoss {
        /// The server's description of the missing part.
        message: String,
    },

    /// The connection failed during the call, or the server is temporarily unavailable, for example
    /// because its disk is full.
    #[error("the {server} at {address} was unavailable during {call}: {message}")]
    Lost {
        /// The kind of server.
        server: ServerKind,
        /// The server's address, `host:port`.
        address: String,
        /// The call's name in the API.
        call: String,
        /// Description of the network error, or the server's error message.
        message: String,
        /// The cause, if the server named it over gRPC.
        error_code: Option<ErrorCode>,
    },

    /// The response lacks the expected field.
    #[error(
        "the {server} at {address} answered {call}, but the response lacks the field {missing}"
    )]
    Incomplete {
        /// The kind of server.
        server: ServerKind,
        /// The server's address, `host:port`.
        address: String,
        /// The call's name in the API.
        call: String,
        /// The field that is not set.
        missing: &'static str,
    },

    /// The response could not be decoded.
    #[error("could not decode the response to {call} from the {server} at {address}: {problem}")]
    InvalidResponse {
        /// The kind of server.
        server: ServerKind,
        /// The server's address, `host:port`.
        address: String,
        /// The call's name in the API.
        call: String,
        /// Description of the decoding error.
        problem: String,
    },

    /// The call is a Mezzo extension that requires gRPC, but this client is connected over HTTP.
    #[error("{call} is not available over {transport}; connect with Transport::Grpc")]
    NeedsGrpc {
        /// The call's name.
        call: &'static str,
        /// The transport of the connection.
        transport: Transport,
    },

    /// No connection to an agent could be made.
    #[error(transparent)]
    Connect(#[from] ConnectError),
}

/// Returns a hint to append to a 401 error from an agent, or an empty string for other errors. The
/// client authenticates to agents with a token from the masters, not with the user's credentials.
/// The cause may therefore be the masters' configuration, which the agent's own message cannot
/// explain.
fn agent_auth_hint(server: ServerKind, code: u16) -> &'static str {
    match (server, code) {
        (ServerKind::Agent, 401) => {
            "; agents authenticate callers with tokens from the masters: start the masters \
             with --credentials, and name your principal in the agent's --http-credentials"
        }
        _ => "",
    }
}

impl OperatorError {
    pub(crate) fn from_status(
        server: ServerKind,
        address: &str,
        call: &str,
        status: tonic::Status,
    ) -> Self {
        let address = address.to_owned();
        let call = call.to_owned();
        let message = status.message().to_owned();

        // tonic attaches a source to transport failures, but not to a status that the server sent.
        let is_transport_error = std::error::Error::source(&status).is_some();
        match status.code() {
            tonic::Code::Unavailable | tonic::Code::Cancelled => {
                let error_code = ErrorCode::from_headers(status.metadata().as_ref());
                OperatorError::Lost { server, address, call, message, error_code }
            }
            tonic::Code::Unknown if is_transport_error => {
                OperatorError::Lost { server, address, call, message, error_code: None }
            }
            tonic::Code::DataLoss => OperatorError::DataLoss { message },
            code => {
                OperatorError::Refused { server, address, call, code: http_code(code), message }
            }
        }
    }

    /// Returns whether the requested object does not exist (404).
    pub fn is_not_found(&self) -> bool {
        matches!(self, OperatorError::Refused { code: 404, .. })
    }

    /// Returns whether the credentials were missing or rejected (401).
    pub fn is_unauthenticated(&self) -> bool {
        matches!(self, OperatorError::Refused { code: 401, .. })
    }

    /// Returns whether the connection failed or the server is temporarily unavailable. The call may
    /// then succeed later.
    pub fn is_lost(&self) -> bool {
        match self {
            OperatorError::Lost { .. } => true,
            OperatorError::Connect(error) => error.is_temporary(),
            _ => false,
        }
    }
}

/// Maps a gRPC status code to the equivalent status of the HTTP API.
fn http_code(code: tonic::Code) -> u16 {
    match code {
        tonic::Code::InvalidArgument | tonic::Code::OutOfRange => 400,
        tonic::Code::Unauthenticated => 401,
        tonic::Code::PermissionDenied => 403,
        tonic::Code::NotFound => 404,
        tonic::Code::FailedPrecondition | tonic::Code::AlreadyExists | tonic::Code::Aborted => 409,
        tonic::Code::Unimplemented => 501,
        tonic::Code::ResourceExhausted => 503,
        _ => 500,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn not_ready_is_temporary_but_refusal_is_not() {
        let server = ServerKind::Master;
        let address = "h:1".to_owned();
        let message = "no".to_owned();
        let refused = ConnectError::Refused {
            server,
            address: address.clone(),
            code: 400,
            message: message.clone(),
        };
        assert!(!refused.is_temporary());
        assert!(
            ConnectError::NotReady { server, address, message, error_code: None }.is_temporary()
        );
    }

    #[test]
    fn quoted_phrase_does_not_mean_that_the_framework_is_removed() {
        let refused = |message: &str| ConnectError::Refused {
            server: ServerKind::Master,
            address: "h:1".to_owned(),
            code: 403,
            message: message.to_owned(),
        };
        assert!(refused("Framework has been removed").is_framework_removed());
        assert!(!refused("invalid role 'Framework has been removed'").is_framework_removed());
    }

    #[test]
    fn error_names_all_unreachable_addresses() {
        let mut unreachable = UnreachableAddresses::default();
        let mut message = |address: &str| {
            let server = ServerKind::Master;
            let address = address.to_owned();
            let error = ConnectError::Unreachable { server, address, source: "refused".into() };
            unreachable.merge(error).to_string()
        };

        assert_eq!(message("127.0.0.1:5050"), "no master answers at 127.0.0.1:5050");
        assert_eq!(message("b:1"), "no master answers at 127.0.0.1:5050, b:1");
    }

    #[test]
    fn transport_failure_counts_as_lost_connection() {
        let lost = OperatorError::from_status(
            ServerKind::Agent,
            "h:1",
            "ReadFile",
            tonic::Status::unavailable("broken pipe"),
        );
        assert!(lost.is_lost() && !lost.is_not_found());

        let missing = OperatorError::from_status(
            ServerKind::Agent,
            "h:1",
            "ReadFile",
            tonic::Status::not_found("no task \"a\""),
        );
        assert!(missing.is_not_found());
        assert_eq!(missing.to_string(), "the agent at h:1 refused ReadFile: no task \"a\"");
    }
}
