//! The app scheduler, `mezzo app-scheduler`: the I/O shell around `mezzo-apps-core`.
//!
//! `mezzo-scheduler-shell` elects the leading copy, and runs the loop around the core.
//!
//! | Module | Contents |
//! |---|---|
//! | `flags`, `server` | settings, ports and startup |
//! | `leader` | the core's effects: storage, calls to the master, events, DNS names |
//! | `embedded_router` | the router in this process |
//! | `api` | handlers of `/v2` and of Mezzo's own API, and their permissions |
//! | `view`, `json` | Marathon's JSON, and helpers that write it |
//! | `declared_images` | the `VOLUME`s of images that no definition records |
//! | `endpoints` | addresses of instances |
//! | `routers` | the routers' reports, and waiting for them |
//! | `tls` | certificates of routes, from ACME and from secrets |
//! | `notifications` | requests to webhooks |
//! | `service_scheduler` | requests to the service scheduler, and the import of its journal |
//! | `health` | periodic checks of the cluster, for the journal |
//! | `master_hosts` | names of the masters, which routes must not take |
//! | `metrics` | counters and gauges |

mod api;
mod declared_images;
mod embedded_router;
mod endpoints;
mod error;
mod flags;
mod health;
mod json;
mod leader;
mod listings;
mod master_hosts;
mod metrics;
mod notifications;
mod routers;
mod server;
mod service_scheduler;
mod tls;
mod view;

pub use api::selector::{LabelSelector, SelectorError};
pub use error::MarathonError;
pub use flags::Flags;
pub use server::Server;
