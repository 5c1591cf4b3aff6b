//! The app scheduler, `mezzo marathon`: the I/O shell around `mezzo-marathon-core`.
//!
//! Any number of copies may run, and no copy has local state. The copy that holds the masters' lease runs the core.
//! The other copies are standbys: they forward requests to the leader, and follow its endpoints for their routers.
//!
//! | Module | Contents |
//! |---|---|
//! | `flags`, `server` | settings, ports and startup |
//! | `election` | alternation between standby and leader |
//! | `leader` | the loop around the core: storage, calls to the master, events, DNS names |
//! | `standby`, `peer` | a standby's connection to the leader |
//! | `dispatcher` | authentication, and the choice between answering and forwarding a request |
//! | `api` | handlers of `/v2` and of Mezzo's own API, and their permissions |
//! | `view` | Marathon's JSON |
//! | `endpoints`, `routes` | addresses of instances, and the router's table |
//! | `metrics` | counters and gauges |

mod api;
mod dispatcher;
mod election;
mod endpoints;
mod error;
mod flags;
mod leader;
mod metrics;
mod peer;
mod routes;
mod server;
mod standby;
mod view;

pub use api::selector::{LabelSelector, SelectorError};
pub use error::MarathonError;
pub use flags::Flags;
pub use server::{PortChoice, Server};
