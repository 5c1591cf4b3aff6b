//! The app scheduler, `mezzo marathon`: the I/O shell around `mezzo-marathon-core`.
//!
//! `mezzo-scheduler-shell` elects the leading copy, and runs the loop around the core.
//!
//! | Module | Contents |
//! |---|---|
//! | `flags`, `server` | settings, ports and startup |
//! | `leader` | the core's effects: storage, calls to the master, events, DNS names |
//! | `standby` | a standby's copy of the leader's routes |
//! | `api` | handlers of `/v2` and of Mezzo's own API, and their permissions |
//! | `view` | Marathon's JSON |
//! | `endpoints`, `routes` | addresses of instances, and the router's table |
//! | `master_hosts` | names of the masters, which routes must not take |
//! | `metrics` | counters and gauges |

mod api;
mod endpoints;
mod error;
mod flags;
mod leader;
mod master_hosts;
mod metrics;
mod routes;
mod server;
mod standby;
mod view;

pub use api::selector::{LabelSelector, SelectorError};
pub use error::MarathonError;
pub use flags::Flags;
pub use server::Server;
