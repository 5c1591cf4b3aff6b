//! The router as a daemon: `mezzo router`, and the router inside `mezzo dev` and
//! `mezzo app-scheduler`.
//!
//! `mezzo-router` forwards the traffic. This crate gives it sockets, routes and certificates. No
//! request depends on a master or a scheduler, except the request for an unknown ACME challenge.
//!
//! In a cluster that authenticates callers, a router's principal must begin with `router/`, and
//! needs no rule in the ACLs. The scheduler sends the keys of certificates only over TLS or on
//! loopback.
//!
//! | Module | Contents |
//! |---|---|
//! | `flags`, `server` | `mezzo router`: settings, identity and watchdog |
//! | `admin`, `metrics` | health and metrics, on a port of their own |
//! | `daemon`, `node` | start and drain, and the state that all parts share |
//! | `locator`, `leader` | the search for the leading scheduler, and requests to it |
//! | `follower`, `reports` | the leader's stream, and the answers to it |
//! | `routes`, `certificates`, `challenges` | the content that the router serves |
//! | `comparisons` | the responses by which the leader judges a release |
//! | `store` | the file from which the router starts |
//! | `sockets`, `listeners` | sockets that outlive the process, and their use |

mod admin;
mod certificates;
mod challenges;
mod comparisons;
mod daemon;
mod error;
mod flags;
mod follower;
mod leader;
mod listeners;
mod locator;
mod metrics;
mod node;
mod reports;
mod routes;
mod server;
mod sockets;
mod store;

pub use daemon::{Daemon, Settings};
pub use error::RouterError;
pub use flags::{DEFAULT_ADMIN_PORT, DEFAULT_WORK_DIR, Flags};
pub use locator::Locator;
pub use server::Server;
pub use sockets::Sockets;
pub use store::erase;
