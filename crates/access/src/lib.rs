//! Authentication and TLS for clients and servers.
//!
//! A process has an [`Identity`]: a [`Credential`], a certificate, or both. A credential is a principal and its
//! secret, sent by HTTP basic authentication as in Mesos; gRPC uses the same header. A certificate's subject is
//! the principal. A server verifies these against its [`Credentials`] and trusted CAs, and attaches the
//! [`Principal`] to the request. Realms, as in Mesos, define which endpoints require authentication.
//!
//! | Module | Contents |
//! |---|---|
//! | `identity` | the credential, certificate and trusted CAs of a process |
//! | `credential` | a principal and its secret |
//! | `auth_header` | the `Authorization` header of gRPC calls |
//! | `tls` | certificates and keys, reloaded when they change |
//! | `watched_files` | the detection of changed certificate files |
//! | `web_certificate` | the operator's certificate for browsers |
//! | `acceptor` | the server side of a TLS connection |
//! | `own_certificate` | a daemon's check of its own certificate |
//! | `secret_file` | reading private files with credentials, tokens or keys |
//! | `protected_directory` | checks that other users cannot control a daemon's directory |
//! | `credentials` | the credentials that a server accepts |
//! | `verification_queue` | a fair queue of secrets to verify |
//! | `token_keys` | keys of trusted token issuers |
//! | `agent_tokens` | tokens that authenticate callers to one agent |
//! | `executor_tokens` | tokens that authenticate executors to their agent |
//! | `scheduler_leader` | the token with which standbys and masters call the app scheduler |
//! | `restricted_callers` | relayed requests to servers without ACLs |
//! | `connection_principal` | tracking of authenticated connections |
//! | `authenticator` | authentication middleware |
//! | `caller` | the sender of a request and its permissions |
//! | `flag` | flags whose value is a JSON document |
//! | `acls` | the current ACLs |
//! | `reload` | files that are read again on SIGHUP |
//! | `roster`, `fingerprint` | the users and revoked keys that the masters publish |
//! | `lockout` | the refusal of removed machines and users |
//! | `audit` | the audit log |
//! | `refusal_limit` | the limit on log lines about refused requests |
//! | `local_address` | the IP addresses of this machine |
//! | `local_server` | protection against programs that have taken a server's port |
//! | `socket_owner` | the local user at the other end of a connection |
//! | `socket_table` | the kernel's tables of TCP sockets |

#[cfg(feature = "server")]
mod acceptor;
#[cfg(feature = "server")]
mod acls;
#[cfg(feature = "server")]
mod agent_tokens;
#[cfg(feature = "server")]
mod audit;
mod auth_header;
#[cfg(feature = "server")]
mod authenticator;
#[cfg(feature = "server")]
mod caller;
#[cfg(feature = "server")]
mod connection_principal;
mod credential;
#[cfg(feature = "server")]
mod credentials;
mod dial;
#[cfg(feature = "server")]
mod endpoint;
#[cfg(feature = "server")]
mod executor_tokens;
mod fingerprint;
#[cfg(feature = "server")]
mod flag;
mod identity;
#[cfg(target_os = "linux")]
mod local_address;
#[cfg_attr(not(target_os = "linux"), path = "local_server_unchecked.rs")]
mod local_server;
#[cfg(feature = "server")]
mod lockout;
#[cfg(feature = "server")]
mod own_certificate;
#[cfg(feature = "server")]
mod protected_directory;
#[cfg(feature = "server")]
mod refusal_limit;
mod reload;
#[cfg(feature = "server")]
mod restricted_callers;
mod roster;
mod scheduler_kind;
#[cfg(feature = "server")]
mod scheduler_leader;
mod secret_file;
#[cfg(target_os = "linux")]
mod socket_owner;
#[cfg(target_os = "linux")]
mod socket_table;
mod tls;
#[cfg(feature = "server")]
mod token_keys;
#[cfg(feature = "server")]
mod verification_queue;
mod watched_files;
#[cfg(feature = "server")]
mod web_certificate;

#[cfg(feature = "server")]
pub use acceptor::{
    AcceptedStream, Acceptor, AcceptorError, CertificateIdentity, MasterCertificate, Plaintext,
};
#[cfg(feature = "server")]
pub use acls::CurrentAcls;
#[cfg(feature = "server")]
pub use agent_tokens::{AgentKey, OwnAgentKey};
#[cfg(feature = "server")]
pub use audit::AuditGuard;
pub use auth_header::{AGENT_HEADER, AuthChannel, AuthHeader};
#[cfg(feature = "server")]
pub use authenticator::{Authenticator, HEALTH_CHECK, Realm, Verifiers, discard, is_grpc};
#[cfg(feature = "server")]
pub use caller::Caller;
#[cfg(feature = "server")]
pub use connection_principal::ConnectionPrincipal;
pub use credential::Credential;
#[cfg(feature = "server")]
pub use credentials::{Credentials, hash_secret};
pub use dial::dial;
#[cfg(feature = "server")]
pub use endpoint::known_endpoint;
#[cfg(feature = "server")]
pub use executor_tokens::{ExecutorClaims, ExecutorTokens};
pub use fingerprint::Fingerprint;
#[cfg(feature = "server")]
pub use flag::{AclsFlag, acls_flag, json_or_file, path_flag, plugin_socket};
pub use identity::{
    Identity, IdentityError, IdentityFlags, MASTER_NAME, ServerKind, connect_to_peer,
};
#[cfg(target_os = "linux")]
pub use local_address::is_local_address;
pub use local_server::{check as check_local_server, is_untrusted_peer};
#[cfg(feature = "server")]
pub use lockout::{IssuedAt, Lockout};
#[cfg(feature = "server")]
pub use mezzo_types::Principal;
#[cfg(feature = "server")]
pub use own_certificate::{CertificateFault, ValidCertificate};
#[cfg(feature = "server")]
pub use protected_directory::{
    DirectoryError, create_and_check, create_owner_writable, protected_directory,
};
#[cfg(feature = "server")]
pub use refusal_limit::may_log_refusal;
pub use reload::{ReloadError, reload_files};
#[cfg(feature = "server")]
pub use restricted_callers::{mark_if_restricted, refuse_restricted, require_relay_for_containers};
pub use roster::{CurrentRoster, Cutoff, Roster};
pub use scheduler_kind::SchedulerKind;
#[cfg(feature = "server")]
pub use scheduler_leader::{SchedulerLeader, Sender};
pub use secret_file::{SecretFileError, warn_unless_private};
#[cfg(target_os = "linux")]
pub use socket_owner::{SocketAddresses, SocketOwner, TrustedUsers};
pub use tls::TlsError;
#[cfg(feature = "server")]
pub use token_keys::TokenKeys;
#[cfg(feature = "server")]
pub use web_certificate::WebCertificate;
