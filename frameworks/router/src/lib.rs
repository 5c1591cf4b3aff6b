//! An HTTP/1.1 reverse proxy that selects a backend by host name, and passes WebSockets through.
//!
//! To stop a backend without a failed request, remove it with [`Router::set`], await [`Router::idle`], and only then
//! signal the backend.
//!
//! | Module | Contents |
//! |---|---|
//! | `router` | the public handle |
//! | `table` | routes, load balancing, and the requests in progress |
//! | `listener` | admission and lifetime of client connections |
//! | `proxy` | forwarding and retrying one request |
//! | `headers` | the headers that a proxy removes and adds |
//! | `request_body` | a body that survives a failed attempt |
//! | `activity` | detection of stalled connections |

mod activity;
mod headers;
mod limits;
mod listener;
mod proxy;
mod request_body;
mod router;
mod table;

pub use limits::Limits;
pub use router::{InvalidBackend, Router};

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Ignores poisoning, so that a panic in one connection does not end all routing.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
