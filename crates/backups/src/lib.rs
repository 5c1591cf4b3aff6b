//! The contract between the app scheduler, the command line and the tasks that back volumes up.
//! This crate does no I/O.
//!
//! A task runs one [`Step`] on a [`Repository`] in a [`Storage`], and ends with an [`Outcome`].
//! A backup takes three steps:
//!
//! 1. [`Action::Upload`] sends the bulk of the data while the writers run.
//! 2. [`Action::Snapshot`] sends the remaining changes while the writers are paused or stopped.
//! 3. [`Action::Commit`] turns that second [`Pass`] into a [`Snapshot`] that users can restore,
//!    adds a [`Manifest`] to the [`Chain`], and removes the snapshots that have [`expired`].

mod chain;
mod keep;
mod manifest;
mod outcome;
mod repository;
mod retention;
mod role_storage;
mod snapshot;
mod step;
mod storage;
mod volume;

pub use chain::{Chain, Choice, Doubt, Loss};
pub use keep::{Keep, KeepError};
pub use manifest::{Contents, Manifest, Record, Sample, Writer};
pub use outcome::{ErrorKind, Outcome, Report, StepError, printable};
pub use repository::{Repository, RepositoryError};
pub use retention::{SHRINK_FACTOR_MAX, expired};
pub use role_storage::{RoleStorage, StorageValue};
pub use snapshot::{Kind, Listing, Origin, SavedVolume, Snapshot, SnapshotId, SnapshotIdError};
pub use step::{Action, Pass, Step};
pub use storage::{Storage, StorageError};
pub use volume::Volume;
