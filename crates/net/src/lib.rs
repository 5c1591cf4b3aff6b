//! Outgoing TCP connections: [`start_http1`] turns a stream into an HTTP/1.1 client, and
//! [`probe_connects`] finds out whether a machine is running. `mezzo-access` adds TLS and
//! credentials.

mod http1;
mod probe;

pub use http1::{RequestBody, start_http1, start_http1_with};
pub use probe::{PROBE_CONNECTS, PROBE_TIMEOUT, ProbeConnect, probe_connects};
