//! The checks of a cluster's health. Each public module judges one part of the cluster, and has two
//! outputs:
//!
//! - [`Finding`]s, which `mezzo status` prints. They fit on one screen in any cluster.
//! - Verdicts in a [`Survey`], one for each machine, volume or certificate. They leave out advice
//!   about settings. The leading app scheduler passes its surveys to a [`Debounce`], which begins
//!   and ends the problems of the journal.

pub mod agents;
pub mod backups;
mod conditions;
mod debounce;
mod finding;
pub mod https;
pub mod images;
mod listing;
pub mod machines;
pub mod masters;
pub mod masters_backup;
pub mod memory;
pub mod notifications;
mod problems;
mod project_volume;
pub mod releases;
pub mod routers;
pub mod routes;
pub mod secrets;
pub mod service_backups;
pub mod service_scheduler;
mod survey;
mod tally;
pub mod tunnel;
pub mod unkept_volumes;
mod volume_owner;
pub mod volumes;

pub use conditions::{Cause, Condition, Conditions, Silence, Suspect, now_seconds, seconds};
pub use debounce::Debounce;
pub use finding::{Check, Finding, Level};
pub use survey::Survey;
pub use tally::Tally;
pub use volume_owner::Owner;
