//! An HTTP/1.1 reverse proxy that selects a backend by host name, and passes WebSockets through.
//!
//! To stop a backend without a failed request, remove it with [`Router::set`], await [`Router::idle`], and only then
//! signal the backend.
//!
//! The router avoids dead backends on its own evidence, so it needs no scheduler to survive the loss of a machine.
//!
//! | Module | Contents |
//! |---|---|
//! | `router` | the public handle |
//! | `table` | routes, load balancing, and the requests in progress |
//! | `listener` | admission and lifetime of client connections |
//! | `proxy`, `attempts` | forwarding and repeating one request |
//! | `dial`, `connection`, `pool` | the race for a connection to a backend, its use, and its reuse |
//! | `backend`, `health`, `probe` | the evidence of whether a backend is alive |
//! | `headers` | the headers that a proxy removes and adds |
//! | `activity` | detection of stalled connections |

mod activity;
mod attempts;
mod backend;
mod connection;
mod dial;
mod headers;
mod health;
mod limits;
mod listener;
mod pool;
mod probe;
mod proxy;
mod router;
mod table;

pub use limits::Limits;
pub use router::{InvalidBackend, Router};
