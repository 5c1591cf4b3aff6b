//! The gRPC transport.
//!
//! Each node opens one stream to every other node and sends its messages on it. The caller
//! configures each channel (address, TLS, timeouts) and adds [`service`] to its own server, so the
//! caller is responsible for security.
//!
//! A broken stream followed by a refused connection means that the peer's process is gone, and the
//! log is notified immediately ([`crate::Inbox::lost`]). A connection attempt that times out does
//! not cause that notification; the election timeout detects an unresponsive leader.
//!
//! Modules: `hello` (handshake), `incarnations` (detection of duplicate nodes), `peers` (the set of
//! other nodes), `dialler` (one outgoing stream), `service` (incoming streams).

use std::time::Duration;

mod dialler;
mod hello;
mod incarnations;
mod peers;
mod service;

#[allow(
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated code has long functions, and silences lints without saying why"
)]
mod proto {
    tonic::include_proto!("mezzo.replicated_log.v1");
}

pub use peers::{ConnectFuture, Peers};
pub use service::service;

/// Maximum size of a gRPC message. Large enough for a full batch of log entries, or for one payload
/// of maximum size.
const MESSAGE_BYTES: usize = 64 << 20;

/// Timeout for connecting, and for the first message on a stream.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
