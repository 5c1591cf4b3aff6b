//! The client side: how a process connects and proves its identity.
//!
//! | Module | Contents |
//! |---|---|
//! | `identity` | the credential, certificate and trusted CAs of a process |
//! | `credential` | a principal and its secret |
//! | `auth_header` | the `Authorization` header of gRPC calls |
//! | `dial` | TCP connections to servers with several addresses |
//! | `scheduler_kind` | the schedulers that come with Mezzo |

pub(crate) mod auth_header;
pub(crate) mod credential;
pub(crate) mod dial;
pub(crate) mod identity;
pub(crate) mod scheduler_kind;
