//! The master's side of the protocol. [`Schedulers`] receives the messages of all drivers during
//! one leadership term.
//!
//! A sender is only a header, so a driver is identified by its UPID together with its source
//! address. A driver chooses a random id, which acts as its session token.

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
