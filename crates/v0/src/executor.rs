//! The agent's side of the protocol. [`Executors`] receives the messages that arrive at one
//! listening socket.
//!
//! The agent binds an executor to the UPID that registers first, and checkpoints that UPID. Unlike
//! a v1 executor, a v0 executor never reconnects by itself: the agent must ask for that.
//!
//! v0 has no field for a token, but a driver addresses each message to the id in its
//! `MESOS_SLAVE_PID`. An agent that authenticates executors therefore names itself `slave(TOKEN)`
//! instead of `slave(1)`.
//!
//! A container with its own network needs no token, and can act only for itself.

mod calls;
mod events;
mod server;

pub use calls::parse;
pub use events::Event;
pub use server::{Agent, Config, Driver, Executors};
