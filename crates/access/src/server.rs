//! The server side: who has sent a request, and what that caller may do.
//!
//! | Module | Contents |
//! |---|---|
//! | `acceptor` | the server side of a TLS connection |
//! | `web_certificate` | the operator's certificate for browsers |
//! | `own_certificate` | a daemon's check of its own certificate |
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
//! | `endpoint` | the known endpoint of a request |
//! | `flag` | flags whose value is a JSON document |
//! | `acls` | the current ACLs |
//! | `lockout` | the refusal of removed machines and users |
//! | `audit` | the audit log |
//! | `refusal_limit` | the limit on log lines about refused requests |

pub(crate) mod acceptor;
pub(crate) mod acls;
pub(crate) mod agent_tokens;
pub(crate) mod audit;
pub(crate) mod authenticator;
pub(crate) mod caller;
pub(crate) mod connection_principal;
pub(crate) mod credentials;
pub(crate) mod endpoint;
pub(crate) mod executor_tokens;
pub(crate) mod flag;
pub(crate) mod lockout;
pub(crate) mod own_certificate;
pub(crate) mod refusal_limit;
pub(crate) mod restricted_callers;
pub(crate) mod scheduler_leader;
pub(crate) mod token_keys;
mod verification_queue;
pub(crate) mod web_certificate;
