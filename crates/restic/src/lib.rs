//! Fetches restic, runs it, and reads its output.
//!
//! - [`Source::install`] provides the program.
//! - [`Restic`] holds the keys of a storage, and opens a [`Client`] for each of its repositories.
//!   Each method of a client runs restic and blocks. A run takes at least half a second, in which
//!   restic derives its key from the password.
//!
//! By itself, restic retries each request for 15 minutes, and ends with exit code 0 after some
//! failures. This crate therefore reads its standard error while it runs, and turns each failure
//! into a [`StepError`](mezzo_backups::StepError) with a remedy.

mod bucket;
mod call;
mod client;
mod diagnosis;
mod output;
mod restic;
mod source;

pub use client::{Client, Overwrite};
pub use diagnosis::io_failure;
pub use output::{Change, Node, SnapshotList, StoredSnapshot, Summary};
pub use restic::Restic;
pub use source::{InstallError, Source};
