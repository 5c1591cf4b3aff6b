//! The master's side of the protocol. [`Schedulers`] receives the messages of all drivers during
//! one leadership term.
//!
//! A sender is only a header, so a driver is identified by its UPID together with its source
//! address. A driver chooses a random id, which acts as its session token.
//!
//! The master takes only the port from a UPID, and connects to the source address. A master without
//! `--zk` that has restarted answers a driver's next call with `Framework disconnected`.
//!
//! Unlike in Mesos, all framework messages pass through the master, and a malformed message gets
//! 400. An aborted driver gets no offers, but its framework is active until the process exits.

mod activity;
mod authentication;
mod calls;
mod events;
mod master;
mod server;
mod session;

pub use calls::{Message, parse};
pub use master::{FrameworkState, Master};
pub use server::{Config, Schedulers};
