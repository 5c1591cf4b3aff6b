//! Authentication and TLS for clients and servers.
//!
//! A process has an [`Identity`]: a [`Credential`], a certificate, or both. A credential is a
//! principal and its secret, sent by HTTP basic authentication as in Mesos; gRPC uses the same
//! header. A certificate's subject is the principal. A server verifies these against its
//! [`Credentials`] and trusted CAs, and attaches the [`Principal`] to the request. Realms, as in
//! Mesos, define which endpoints require authentication.
//!
//! | Module | Contents |
//! |---|---|
//! | `client` | the identity of a process, and its connections |
//! | `server` | authentication of requests, tokens, ACLs and the audit log; needs the feature `server` |
//! | `tls` | certificates and keys |
//! | `local` | the local users that own a socket, a file or a directory |
//! | `error_code` | causes of errors that a status does not identify |
//! | `reload` | files that are read again on SIGHUP |
//! | `roster` | the users and revoked keys that the masters publish |

mod client;
mod error_code;
mod local;
mod reload;
mod roster;
#[cfg(feature = "server")]
mod server;
mod tls;

pub use client::auth_header::{AGENT_HEADER, AuthChannel, AuthHeader};
pub use client::credential::Credential;
pub use client::dial::dial;
pub use client::identity::{
    Identity, IdentityError, IdentityFlags, MASTER_NAME, ServerKind, connect_to_peer,
};
pub use client::scheduler_kind::SchedulerKind;
pub use error_code::ErrorCode;
pub use local::listen_advice::listen_advice;
#[cfg(target_os = "linux")]
pub use local::local_address::is_local_address;
pub use local::local_server::is_untrusted_peer;
#[cfg(feature = "server")]
pub use local::owners::{LocalCaller, Owners};
#[cfg(feature = "server")]
pub use local::protected_directory::{
    DirectoryError, create_and_check, create_owner_writable, protected_directory,
};
pub use local::secret_file::{CredentialError, SecretFileError, warn_unless_private};
#[cfg(target_os = "linux")]
pub use local::socket_owner::{SocketAddresses, SocketOwner, TrustedUsers};
#[cfg(feature = "server")]
pub use mezzo_types::Principal;
pub use reload::{ReloadError, reload_files};
pub use roster::{CurrentRoster, Cutoff, KnownLogins, Roster};
#[cfg(feature = "server")]
pub use server::{
    acceptor::{
        AcceptedStream, Acceptor, AcceptorError, CertificateIdentity, MasterCertificate, Plaintext,
        TLS_REQUIRED,
    },
    acls::CurrentAcls,
    agent_tokens::{AgentKey, OwnAgentKey},
    audit::AuditGuard,
    authenticator::{Authenticator, HEALTH_CHECK, Realm, Verifiers, discard, is_grpc},
    caller::Caller,
    connection_principal::ConnectionPrincipal,
    credentials::{Credentials, hash_secret},
    endpoint::known_endpoint,
    executor_tokens::{ExecutorClaims, ExecutorTokens},
    flag::{AclsFlag, acls_flag, json_or_file, path_flag, plugin_socket},
    lockout::{IssuedAt, Lockout},
    own_certificate::{CertificateFault, ValidCertificate},
    refusal_limit::may_log_refusal,
    restricted_callers::{mark_if_restricted, refuse_restricted, require_relay_for_containers},
    scheduler_leader::{SchedulerLeader, Sender},
    token_keys::{JwtError, TokenKeys},
    web_certificate::WebCertificate,
};
pub use tls::config::TlsError;
pub use tls::fingerprint::Fingerprint;
