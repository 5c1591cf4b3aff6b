//! Who talks to whom.
//!
//! A process has an [`Identity`]: a [`Credential`], which is a principal and its secret, shown by HTTP basic
//! authentication as clients of Mesos do it, and gRPC with the same header; or a certificate, whose subject is the
//! principal; or both. A server knows [`Credentials`] and authorities, checks what it is shown, and hands the [`Principal`]
//! on with the request. Which parts of its port need that is the server's to say, by Mesos' realms.
//!
//! | module | what lives there |
//! |---|---|
//! | `identity` | what a process shows, and whom it believes, from the files that operators name |
//! | `credential` | a principal and its secret |
//! | `introduction` | shows it with every gRPC call |
//! | `tls` | certificates and keys, read again when they change |
//! | `acceptor` | the server's end of an encrypted connection |
//! | `secret_file` | reading either from a file that others must not read |
//! | `credentials` | whom a server knows |
//! | `guesses` | secrets that wait to be checked, in fair turns |
//! | `token_keys` | whose tokens a server believes |
//! | `agent_tokens` | what callers show to one agent |
//! | `executor_tokens` | what executors show to their agent |
//! | `authenticated` | on which connections callers have authenticated |
//! | `doors` | what stands before a router and lets in those who may |
//! | `caller` | who sent a request, and what it may see and do |
//! | `flag` | flags whose value is a document |
//! | `lists` | the access control lists that count now |
//! | `audit` | who ordered what |
//! | `local_server` | keeps credentials from programs that have taken a server's port |
//! | `socket_owner` | which local user has the other end of a connection |

#[cfg(feature = "server")]
mod acceptor;
#[cfg(feature = "server")]
mod agent_tokens;
#[cfg(feature = "server")]
mod audit;
#[cfg(feature = "server")]
mod authenticated;
#[cfg(feature = "server")]
mod caller;
mod client_certificates;
mod credential;
#[cfg(feature = "server")]
mod credentials;
mod dial;
#[cfg(feature = "server")]
mod doors;
#[cfg(feature = "server")]
mod endpoint;
mod executor_tokens;
#[cfg(feature = "server")]
mod flag;
#[cfg(feature = "server")]
mod guesses;
mod identity;
mod introduction;
#[cfg(feature = "server")]
mod lists;
mod local_server;
mod secret_file;
mod socket_owner;
mod tls;
#[cfg(feature = "server")]
mod token_keys;

#[cfg(feature = "server")]
pub use acceptor::{Accepted, Acceptor, Plaintext};
#[cfg(feature = "server")]
pub use agent_tokens::{AgentKey, OwnAgentKey};
#[cfg(feature = "server")]
pub use audit::Audited;
#[cfg(feature = "server")]
pub use authenticated::Authenticated;
#[cfg(feature = "server")]
pub use caller::Caller;
pub use credential::Credential;
#[cfg(feature = "server")]
pub use credentials::{Credentials, hash_secret};
pub use dial::dial;
#[cfg(feature = "server")]
pub use doors::{Authenticator, HEALTH_CHECK, Known, Principal, Realm, discard, is_grpc};
pub use endpoint::known_endpoint;
#[cfg(feature = "server")]
pub use executor_tokens::{ExecutorClaims, ExecutorTokens};
#[cfg(feature = "server")]
pub use flag::{AclsFlag, acls_flag, json_or_file, place_flag, plugin_socket};
pub use identity::{
    Identity, IdentityError, IdentityFlags, MASTER_NAME, ServerKind, connect_to_peer,
};
pub use introduction::{Introduced, Introduction};
#[cfg(feature = "server")]
pub use lists::Lists;
pub use local_server::is_distrust;
pub use secret_file::SecretFileError;
pub use socket_owner::{Ends, Owner, TrustedUsers};
pub use tls::TlsError;
#[cfg(feature = "server")]
pub use token_keys::TokenKeys;
