//! Reliable delivery of status updates, without I/O. Each task or operation has a stream: a queue
//! whose first update is in flight until it is acknowledged by its uuid.
//!
//! [`UpdateStreams`] holds the streams of one sender, and guarantees:
//!
//! - Updates of a stream arrive in order. Each is sent only after the previous update is
//!   acknowledged.
//! - Updates arrive at least once. They are resent on reconnect, and by a timer that doubles from
//!   [`Backoff::first`] to [`Backoff::longest`].
//! - A stream is removed when its terminal update is acknowledged.
//! - Duplicate updates and acknowledgements have no effect.
//!
//! This crate persists nothing. The caller must checkpoint each update before pushing it, and push
//! unacknowledged updates again after a restart. Each step costs O(log streams).

mod backoff;
mod invariants;
mod stream;
mod streams;

pub use backoff::Backoff;
pub use invariants::Violation;
pub use stream::{REMEMBERED_ACKNOWLEDGEMENTS, Update};
pub use streams::{
    AcknowledgeOutcome, Effect, InvalidAcknowledgement, PushError, PushOutcome, UpdateStreams,
};
