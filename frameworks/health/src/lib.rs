//! The checks of a cluster's health. A check is a function from [`Facts`] to [`Finding`]s, and
//! `checks.rs` lists them all.
//!
//! `mezzo status` prints the [`findings`], which fit on one screen in any cluster. A finding also
//! carries the keys of its problems, one for each machine, volume or certificate; advice about
//! settings has none. The leading app scheduler gathers those in a [`Survey`] for a [`Debounce`],
//! which begins and ends the problems of the journal.

pub mod agents;
pub mod backups;
mod checks;
mod conditions;
mod debounce;
mod facts;
mod finding;
pub mod https;
pub mod images;
mod listing;
pub mod machines;
pub mod masters;
mod masters_backup;
pub mod memory;
mod notifications;
mod problems;
mod project_volume;
mod releases;
pub mod routers;
pub mod routes;
pub mod secrets;
pub mod service_backups;
pub mod service_scheduler;
mod survey;
mod tally;
pub mod tunnel;
mod unkept_volumes;
mod volume_owner;
pub mod volumes;

pub use checks::findings;
pub use conditions::{Cause, Condition, Conditions, Silence, Suspect, now_seconds, seconds};
pub use debounce::Debounce;
pub use facts::Facts;
pub use finding::{Check, Finding, Level};
pub use listing::join_problems;
pub use survey::Survey;
pub use tally::Tally;
pub use volume_owner::Owner;
