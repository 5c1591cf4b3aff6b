//! The schedulers' history of changes and problems, without I/O. `docs/internals/journal.md`
//! explains the design.
//!
//! A scheduler's core writes [`Note`]s into its [`Journal`], and stores the changed records with
//! its own. An [`Entry`] is either a *fact*, such as a release, or a [`Problem`], which begins and
//! ends. [`Outages`] decides when an app or a service that fails is a problem.

mod entry;
mod journal;
mod note;
mod outages;
mod retention;
mod subject;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod typescript;

pub use entry::{Entry, Kind, Page, Problem};
pub use jiff::Timestamp;
pub use journal::{Journal, KEY_PREFIX, Report, time_of};
pub use note::Note;
pub use outages::{Health, Outages, Review};
pub use subject::{Subject, SubjectKind};
