//! The schedulers' history of changes and problems, without I/O.
//!
//! A scheduler's core writes [`Note`]s into its [`Journal`], and stores the changed records with
//! its own. An [`Entry`] is either a *fact*, such as a release, or a [`Problem`], which begins and
//! ends. [`Outages`] decides when an app or a service that fails is a problem.
//!
//! Each core words its entries in a module `chronicle`. Beginning an open problem and ending an
//! ended problem are no news, so a new leader can simply report all that it sees. It ends no outage
//! until the master has confirmed the tasks.
//!
//! An unreadable entry holds no app. After a restore of the masters, the journal returns to the
//! backup. While the masters' disks are full, the app scheduler keeps new entries in memory, and
//! the service scheduler serves no entries.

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
