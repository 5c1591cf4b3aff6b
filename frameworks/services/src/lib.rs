//! The service scheduler, `mezzo service-scheduler`: the I/O shell around `mezzo-services-core`.
//!
//! `mezzo-scheduler-shell` elects the leading copy, and runs the loop around the core.
//!
//! | Module | Contents |
//! |---|---|
//! | `server` | settings and startup |
//! | `leader` | the core's inputs and effects |
//! | `encryption` | encryption of the records that contain passwords |
//! | `references` | copies of the endpoints in the secret store, for apps |
//! | `storages` | the versions of the roles' backup storages |
//! | `api` | the REST API and its permissions |
//! | `metrics` | gauges of each service |
//! | `packages` | the built-in packages |

mod api;
mod encryption;
mod leader;
mod metrics;
mod packages;
mod references;
mod server;
mod storages;

pub use server::{Flags, Server};
