//! The v0 protocol of Mesos' native scheduler and executor drivers, translated to v1 calls and
//! events.
//!
//! A v0 message is an HTTP POST to `/RECEIVER/MESSAGE_NAME` with a protobuf body. A header names
//! the sender by its [`Upid`]. Responses carry nothing: both sides listen, and each side sends on a
//! connection that it opened itself.
//!
//! [`scheduler`] serves the master's port, and [`executor`] the agent's port. Each has a `parse`
//! function without I/O, which rewrites a message as an encoded v1 call. That call then takes the
//! same path as a call over HTTP or gRPC. Message names and field numbers follow
//! `src/messages/messages.proto` of Mesos 1.11.

mod envelope;
mod error;
pub mod executor;
mod link;
pub mod scheduler;
mod upid;
mod wire;

pub use envelope::{DecodedCall, is_message};
pub use error::Error;
pub use upid::Upid;
